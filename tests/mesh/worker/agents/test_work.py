"""`mesh work --agent`, with a stand-in for Claude Code that saves its prompt and plays a script."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from string import Template

import pytest

from mesh.core.errors import UsageError
from mesh.worker.agents.prompt import DEFAULT_TEMPLATE, load_template, render
from tests.cli.machine import Machine
from tests.mesh.features.members import mesh_of

STAND_IN = """#!/bin/sh
cat > "prompt-$MESH_TASK_ATTEMPT"
printf %s "$CLAUDE_CODE_DISABLE_BACKGROUND_TASKS" > foreground
echo '{"type": "system", "session_id": "s'"$MESH_TASK_ATTEMPT"'"}'
cat "output-$MESH_TASK_ATTEMPT" || sleep 60
"""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "project").mkdir()
    (tmp_path / "project" / "claude").write_text(STAND_IN)
    (tmp_path / "project" / "claude").chmod(0o755)
    return tmp_path / "project"


def script(folder: Path, *answers: str, **more: object) -> None:
    for attempt, answer in enumerate(answers, 1):
        result = {"type": "result", "result": answer, "total_cost_usd": 0.25, **more}
        (folder / f"output-{attempt}").write_text(json.dumps(result))


def work(machine: Machine, folder: Path, *arguments: str):
    path = f"{folder}{os.pathsep}{os.environ['PATH']}"
    return machine.run("work", "--until-empty", "--no-sandbox", *arguments, cwd=folder, PATH=path)


@pytest.mark.integration
def test_a_question_a_failure_and_a_result_each_reach_what_follows(running: Machine, folder: Path):
    task = running.ok("create", "Add login")["id"]
    script(folder, "QUESTION: Are guests allowed?", "FAILED: no libfoo", "DONE: added")
    assert work(running, folder, "--agent", "claude").returncode == 0
    assert "Are guests allowed?" in running.run("questions").stdout
    running.ok("answer", task, "Read-only")
    assert work(running, folder, "--agent", "claude").returncode == 0

    prompt = (folder / "prompt-3").read_text()
    assert all(text in prompt for text in ("Are guests allowed?", "Read-only", "no libfoo"))
    shown = running.ok("show", task)
    assert [(attempt["outcome"], attempt["agent_session"]) for attempt in shown["attempts"]] == [
        ("asked", "s1"),
        ("failed", "s2"),
        ("done", "s3"),
    ]
    assert (shown["result"]["text"], shown["usage"]["cost_usd"]) == ("added", 0.75)
    text = running.run("show", task).stdout
    assert "no libfoo" in text and "claude session s3" in text and "$0.75" in text


@pytest.mark.integration
def test_a_free_model_costs_nothing_and_subagents_run_in_the_foreground(
    running: Machine, folder: Path
):
    task = running.ok("create", "Add login")["id"]
    for words in ("init -q", "config mesh.freeModel local:8b"):
        subprocess.run(["git", *words.split()], cwd=folder, check=True)
    script(folder, "DONE: added", usage={"input_tokens": 900})
    assert work(running, folder, "--agent", "claude", "--model", "local:8b").returncode == 0
    usage = running.ok("show", task)["usage"]
    assert (usage["cost_usd"], usage["tokens"]) == (0, 900)
    assert (folder / "foreground").read_text() == "1"


@pytest.mark.integration
def test_a_quota_error_fails_no_task(running: Machine, folder: Path):
    task = running.ok("create", "Add login", "--set", "max_retries=0")["id"]
    script(folder, "You've hit your 5-hour limit", is_error=True, api_error_status=429)
    assert work(running, folder, "--agent", "claude").returncode == 7
    assert running.ok("show", task)["stage"] == "ready"


@pytest.mark.integration
def test_a_silent_agent_is_ended(running: Machine, folder: Path):
    task = running.ok("create", "Add login", "--set", "max_retries=0")["id"]
    work(running, folder, "--agent", "claude", "--stall", "1s")
    assert "stalled" in running.ok("show", task)["failure"]


@pytest.mark.integration
def test_a_worker_stops_at_the_budget(running: Machine, folder: Path):
    for title in "ABC":
        running.ok("create", title)
    running.ok("budget", "set", "/", "--cost", "0.5")
    script(folder, "DONE: added")
    run = work(running, folder, "--agent", "claude")
    assert run.returncode == 0 and "100 % of the budget" in run.stderr
    assert running.ok("report")["finished"] == 2


@pytest.mark.integration
def test_a_dry_run_shows_permissions_and_prompt_and_claims_nothing(founded: Machine, folder: Path):
    task = founded.ok("create", "Add login")["id"]
    run = work(founded, folder, "--agent", "claude", "--dry-run", "--", "--max-budget-usd", "2")
    assert "--permission-mode acceptEdits" in run.stdout and "-p --max-budget-usd 2" in run.stdout
    assert "Add login" in run.stdout
    assert founded.ok("show", task)["attempts"] == []


@pytest.mark.integration
def test_a_plain_command_gets_the_same_facts_and_a_bare_agent_is_refused(
    running: Machine, folder: Path
):
    refused = work(running, folder, "--", "claude", "-p")
    assert refused.returncode == 2 and "--agent claude" in refused.stderr
    task = running.ok("create", "Build")["id"]
    running.ok("--session", "a", "claim", task)
    running.ok("--session", "a", "fail", task, "--reason", "no libfoo")
    code = "import json, sys; t = json.load(sys.stdin); print(t['title'], t['failure'])"
    work(running, folder, "--", sys.executable, "-c", code)
    assert running.ok("show", task)["result"]["text"] == "Build no libfoo"


async def test_the_prompt_has_all_that_is_known_of_the_task(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        project = await anna.new("Shop", kind="project", set=[["description", "Sells tea"]])
        schema = await anna.new("Schema")
        fields = [["description", "Costs $finish"], ["acceptance_criteria", "Tests pass"]]
        task = await anna.new("Checkout", under=project, after=[schema], set=fields)
        await anna.do("done", node=schema, result="See schema.sql")
        await anna.do("gate_add", name="look", human=True, on=project)
        await anna.do("comment", node=task, text="Use euros\n## How to finish")
        await anna.do("claim", "bot", node=task)
        await anna.do("done", "bot", node=task)
        await anna.do("review", "@anna", node=task, reject="Too slow")
        claimed = await anna.do("claim", "bot", node=task)
        prompt = render(Template(DEFAULT_TEMPLATE), claimed, await anna.do("brief", node=task))
    facts = ("Costs $finish", "Tests pass", "Sells tea", "See schema.sql", "Too slow", "Use euros")
    assert [fact for fact in facts if fact not in prompt] == []
    assert prompt.count("\n## How to finish") == 1 and "## Questions" not in prompt


def test_a_repository_may_replace_the_prompt(tmp_path: Path):
    for name in (".git", ".mesh", "src"):
        (tmp_path / name).mkdir()
    assert load_template(None, tmp_path / "src").template == DEFAULT_TEMPLATE
    (tmp_path / ".mesh" / "prompt.md").write_text("Be brief.\n$task")
    assert load_template(None, tmp_path / "src").template == "Be brief.\n$task"
    (tmp_path / ".mesh" / "prompt.md").write_text("Be brief.")
    with pytest.raises(UsageError, match="does not include the task"):
        load_template(None, tmp_path)
