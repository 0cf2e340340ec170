"""
The real coding agents as workers, against the scripted model. Run them with `make test-agents`.

That installs the pinned versions and starts these tests in a network namespace with only loopback,
with an empty environment. Anywhere else they are skipped.
"""

from __future__ import annotations

import json
import shutil
import subprocess

import pytest

from mesh.worker.agents.driver import PROFILES
from tests.agents import programs
from tests.agents.isolation import Sandbox, pytestmark, sandbox
from tests.agents.model import INPUT_TOKENS, OUTPUT_TOKENS, Text, ToolCall

__all__ = ["pytestmark", "sandbox"]


@pytest.mark.parametrize("agent", PROFILES)
def test_it_edits_a_file_and_finishes_the_task(sandbox: Sandbox, agent: str):
    sandbox.model.script = [
        programs.edit(agent, sandbox.repository / "hello.txt", "hello"),
        programs.shell(agent, "cat hello.txt > copy.txt && git add . && git commit -m greet"),
        Text("DONE: Added hello.txt."),
    ]
    run = sandbox.work(agent)
    assert run.returncode == 0, run
    committed = subprocess.check_output(["git", "show", "HEAD:copy.txt"], cwd=sandbox.repository)
    assert committed == b"hello\n"
    assert "Greet the user" in sandbox.model.requests[0]
    shown = sandbox.show()
    assert (shown["status"], shown["result"]["text"]) == ("completed", "Added hello.txt.")
    assert shown["usage"]["tokens"] == 3 * (INPUT_TOKENS + OUTPUT_TOKENS)
    assert shown["attempts"][0]["agent_session"]


@pytest.mark.parametrize("agent", PROFILES)
def test_it_commits_in_a_worktree_and_asks_as_the_workers_session(sandbox: Sandbox, agent: str):
    question = "Which language?"
    has_tools = agent in {"claude", "codex"}
    sandbox.model.script = [
        programs.shell(agent, "echo hi > hi.txt && git add hi.txt && git commit -m greet"),
        programs.mesh_tool(agent, "finish", id=sandbox.task, outcome="asked", text=question)
        if has_tools
        else programs.shell(agent, f"mesh ask {sandbox.task} '{question}'"),
        Text("I have asked."),
    ]
    run = sandbox.work(agent, "--worktree")
    shown = sandbox.show()
    assert shown["stage"] == "needs_answer", run
    assert [(attempt["outcome"], attempt["reason"]) for attempt in shown["attempts"]] == [
        ("asked", question)
    ]
    log = subprocess.check_output(["git", "log", "--all", "--format=%s"], cwd=sandbox.repository)
    assert b"greet" in log.splitlines()
    assert not (sandbox.repository / "hi.txt").exists()


@pytest.mark.parametrize("agent", PROFILES)
def test_its_uncommitted_work_is_checked_and_landed(sandbox: Sandbox, agent: str):
    subprocess.run(
        ["git", "clone", "-q", "--bare", ".", "../origin"], cwd=sandbox.repository, check=True
    )
    subprocess.run(
        ["git", "remote", "add", "origin", "../origin"], cwd=sandbox.repository, check=True
    )
    sandbox.machine.ok("setup", agent, cwd=sandbox.repository)
    sandbox.model.script = [programs.shell(agent, "echo hi > hi.txt"), Text("DONE: Added hi.txt.")]
    run = sandbox.work(agent, "--land", "main", "--check", "grep hi hi.txt")
    assert sandbox.show()["stage"] == "done", run
    listing = ["git", "ls-tree", "-r", "--name-only", "origin/main"]
    assert subprocess.check_output(listing, cwd=sandbox.repository) == b"hi.txt\n"


@pytest.mark.parametrize("agent", PROFILES)
def test_it_is_asked_for_a_verdict_in_the_same_session(sandbox: Sandbox, agent: str):
    (sandbox.repository / "notes.txt").write_text("not for the model")
    sandbox.machine.ok("update", sandbox.task, "-d", "Mail bob@example.com about @notes.txt")
    sandbox.model.script = [Text("I wrote the greeting."), Text("**DONE** - Greeted.")]
    run = sandbox.work(agent)
    shown, (first, second) = sandbox.show(), sandbox.model.requests
    assert "bob @" not in first and "not for the model" not in first
    assert "I wrote the greeting." in second and "had no verdict" in second
    assert (shown["stage"], shown["attempts"][0]["no_verdict"]) == ("done", False), run
    assert shown["usage"]["tokens"] == 2 * (INPUT_TOKENS + OUTPUT_TOKENS)


@pytest.mark.parametrize("ending", ["loop", "overflow", "no answer", "cut off"])
@pytest.mark.parametrize("agent", PROFILES)
def test_a_run_that_does_not_finish_is_never_done(sandbox: Sandbox, agent: str, ending: str):
    failing = programs.shell(agent, "echo half > hello.txt; false")
    sandbox.model.script = {
        # Only Gemini CLI detects the loop. For the others, the model gives up after it.
        "loop": [*[failing] * 12, *[Text("")] * 5],
        "overflow": [failing, programs.overflow(agent)],
        "no answer": [failing, *[Text("")] * 5],
        "cut off": [failing, *[Text("I began to", is_cut=True)] * 10],
    }[ending]
    run = sandbox.work(agent)
    assert (sandbox.repository / "hello.txt").exists(), run
    assert sandbox.show()["stage"] == "failed", run


@pytest.mark.parametrize(
    ("planner", "reviewer"),
    [("claude", "codex"), ("codex", "gemini"), ("gemini", "opencode"), ("opencode", "claude")],
)
def test_one_program_plans_and_another_reviews(sandbox: Sandbox, planner: str, reviewer: str):
    machine, model, repository = sandbox.machine, sandbox.model, sandbox.repository
    machine.ok("update", sandbox.task, "--set", "breakdown=true")
    machine.ok("gate", "add", "tone", "--review", "Mind the tone")
    subtask = {"title": "Write it", "acceptance_criteria": "It is polite", "files": ["hello.txt"]}
    model.script = [
        programs.shell(planner, "touch litter; git log --format=subject-%s"),
        Text(f"```json\n{json.dumps([{**subtask, 'after': ['nothing']}])}\n```"),
        Text(f"Corrected.\n\n```json\n{json.dumps([subtask])}\n```"),
    ]
    run = sandbox.work(planner)
    assert sandbox.show()["stage"] == "review", run
    assert "subject-start" in model.requests[1] and "which is no subtask" in model.requests[2]
    [task] = machine.ok("review", sandbox.task)[0]["subtasks"]
    machine.ok("review", sandbox.task, "--approve")

    writer = ("--agent", "custom", "--", "sh", "-c", "echo hello > hello.txt; echo DONE: Greeted.")
    machine.run("work", "--until-empty", "--worktree", *writer, cwd=repository)
    model.requests.clear()
    model.script = [programs.shell(reviewer, "touch litter; rev hello.txt"), Text("APPROVE: Fine.")]
    run = sandbox.work(reviewer, "--checks")
    assert all(text in model.requests[0] for text in ("+hello", "It is polite", "Mind the tone"))
    assert "olleh" in model.requests[1] and not (repository / "litter").exists()
    shown = machine.ok("show", task["id"])
    assert (shown["stage"], sandbox.show()["stage"]) == ("done", "done"), run
    assert shown["usage"]["tokens"] == 2 * (INPUT_TOKENS + OUTPUT_TOKENS)


def test_codex_takes_the_users_sandbox_option(sandbox: Sandbox):
    sandbox.model.script = [Text("DONE: Nothing to do.")]
    run = sandbox.work("codex", "--", "--sandbox", "read-only")
    assert sandbox.show()["stage"] == "done", run


def test_the_usage_of_opencode_includes_its_subagent(sandbox: Sandbox):
    request = {"description": "Look", "prompt": "Look around.", "subagent_type": "general"}
    sandbox.model.script = [ToolCall("task", request), Text("Empty."), Text("DONE: Looked.")]
    run = sandbox.work("opencode")
    assert sandbox.show()["usage"]["tokens"] == 3 * (INPUT_TOKENS + OUTPUT_TOKENS), run
    assert not sandbox.show()["attempts"][0]["usage_is_partial"]


@pytest.mark.parametrize("error", ["quota", "bad_key", "unknown_model"])
@pytest.mark.parametrize("agent", PROFILES)
def test_an_error_of_the_account_or_the_model_fails_no_task(
    sandbox: Sandbox, agent: str, error: str
):
    sandbox.model.script = [getattr(programs, error)(agent)]
    run = sandbox.work(agent, is_subscriber=error == "quota")
    assert run.returncode == 7, run
    shown = sandbox.show()
    assert (shown["stage"], shown["failure"]) == ("ready", None)


@pytest.mark.parametrize("agent", PROFILES)
def test_after_setup_its_shell_and_its_tools_are_one_agent(sandbox: Sandbox, agent: str):
    sandbox.model.script = [
        programs.shell(agent, f"mesh claim {sandbox.task}"),
        programs.mesh_tool(agent, "finish", id=sandbox.task, outcome="done"),
    ]
    command = {
        "claude": "claude -p --mcp-config .mcp.json",
        "codex": "codex exec --trust",
        "gemini": "gemini --approval-mode yolo",
        "opencode": "opencode run",
    }[agent]
    run = sandbox.converse(agent, *command.split())
    assert f"claimed {sandbox.task[:8]}" in sandbox.model.requests[1], run
    assert [attempt["outcome"] for attempt in sandbox.show()["attempts"]] == ["done"], run


@pytest.mark.parametrize("agent", ["claude", "codex"])
def test_only_the_allowed_subcommands_leave_its_sandbox(sandbox: Sandbox, agent: str):
    if agent == "claude" and not (shutil.which("bwrap") and shutil.which("socat")):
        pytest.skip("the sandbox of Claude Code needs bubblewrap and socat")
    commands = ("mesh ready", "mesh work --until-empty -- true")
    sandbox.model.script = [programs.shell(agent, command) for command in commands]
    command = {
        "claude": (
            "claude",
            "-p",
            "--allowedTools",
            "Bash",
            "--settings",
            '{"sandbox": {"enabled": true}}',
        ),
        "codex": ("codex", "exec", "--trust"),
    }[agent]
    run = sandbox.converse(agent, *command)
    _, after_ready, after_work = sandbox.model.requests[:3]
    assert "TITLE" in after_ready and "does not let this command" not in after_ready, run
    assert "does not let this command connect to the node" in after_work, run
    assert sandbox.show()["attempts"] == []
