"""Sessions, ladders and fallbacks with the real agents. See `test_real_agents` for how to run."""

from __future__ import annotations

import json
import shutil
import threading

import pytest

from mesh.worker.agents.driver import PROFILES
from tests.agents import programs
from tests.agents.isolation import REQUEST_TOKENS, confine, pytestmark, sandbox
from tests.agents.model import Text, serving
from tests.mesh.worker.git.projects import sh
from tests.mesh.worker.sandbox.site import srt_path

__all__ = ["pytestmark", "sandbox"]

LADDERS = {
    "claude": ("claude-sonnet-4-5", "claude-opus-4-5"),
    "codex": ("gpt-6.2-sol", "gpt-6.3-astra"),
    "gemini": ("gemini-2.5-flash", "gemini-2.5-pro"),
    "opencode": ("anthropic/claude-sonnet-4-6", "anthropic/claude-opus-4-5"),
}
SPARES = {agent: ladder[agent == "opencode"] for agent, ladder in LADDERS.items()}
LAND = ("--land", "main", "--check", "grep hi hi")


@pytest.mark.parametrize(
    ("agent", "tool"), [*((agent, "bubblewrap") for agent in PROFILES), ("claude", "srt")]
)
def test_confined_it_resumes_after_a_question_and_climbs_after_a_failure(
    sandbox, agent, tool, monkeypatch
):
    if tool == "srt":
        monkeypatch.setenv("PATH", srt_path(), prepend=":")
    model, (low, high) = sandbox.model, LADDERS[agent]
    confine(sandbox, tool=tool)
    sandbox.machine.ok("update", sandbox.task, "--set", "max_retries=1")
    options = ("--sandbox", *LAND, "--model", low, "--escalate", high)
    model.script = [
        programs.shell(agent, "echo 1234 | rev; sh -c 'touch ~/litter'"),
        Text("QUESTION: Who?"),
    ]
    run = sandbox.work(agent, *options)
    assert sandbox.show()["stage"] == "needs_answer", run
    sandbox.machine.ok("answer", sandbox.task, "Everybody")
    model.script = [
        Text("FAILED: Too hard."),
        # Codex has the old model compact a conversation before another one gets it.
        *[Text("I have seen 4321.")] * (agent == "codex"),
        programs.shell(agent, "sh -c 'test -e ~/litter' || echo hi > hi"),
        Text("DONE: Added hi."),
    ]
    run = sandbox.work(agent, *options)
    shown = sandbox.show()
    assert [(attempt["outcome"], attempt["model"]) for attempt in shown["attempts"]] == [
        *(("asked", low), ("failed", low), ("done", high))
    ], run
    assert all("4321" in request for request in model.requests[2:])
    assert "Everybody" in model.requests[2]
    assert low.rpartition("/")[2] in model.models[2] and high.rpartition("/")[2] in model.models[-1]
    assert len({attempt["agent_session"] for attempt in shown["attempts"]}) == 1
    assert shown["usage"]["tokens"] == len(model.requests) * REQUEST_TOKENS


@pytest.mark.parametrize("agent", PROFILES)
def test_unconfined_a_lost_and_an_overlong_session_use_no_attempt(sandbox, agent):
    model, kept = sandbox.model, sandbox.home / PROFILES[agent].conversation.folder

    def work(*script):
        model.script, model.requests = list(script), []
        run = sandbox.work(agent, "--worktree")
        assert sandbox.show()["stage"] == "needs_answer", run
        sandbox.machine.ok("answer", sandbox.task, "Everybody")

    work(Text("QUESTION: Who?"))
    shutil.rmtree(kept)
    work(Text("QUESTION: Who else?"))
    assert "Everybody" in model.requests[0] and "continues in a new" not in model.requests[0]
    model.refuse = lambda body: programs.overflow(agent) if "continues in a new" in body else None
    # An agent may first try to compact the session, which takes a step.
    work(*[Text("QUESTION: And who?")] * 4)
    attempts = sandbox.show()["attempts"]
    assert len({attempt["agent_session"] for attempt in attempts}) == 3
    assert all(attempt["model"] for attempt in attempts)


@pytest.mark.parametrize(("first", "second"), [("claude", "codex"), ("codex", "claude")])
def test_confined_a_429_moves_the_work_to_another_agent_and_it_lands(sandbox, first, second):
    with serving() as other:
        confine(sandbox, other)
        sandbox.model.script = [programs.shell(first, "echo hi > half"), programs.quota(first)]
        other.script = [
            programs.shell(second, "mv half hi; env | grep -o -e ^ANTHROPIC_BASE -e ^OPENAI_API"),
            Text("DONE: Added hi."),
        ]
        environment = sandbox.environment(first, is_subscriber=True)
        environment |= programs.configure(second, sandbox.home, other.url)
        arguments = ("--agent", first, "--fallback", second, "--until-empty", "--sandbox", *LAND)
        run = sandbox.machine.run("work", *arguments, cwd=sandbox.repository, **environment)
    shown = sandbox.show()
    assert (run.returncode, shown["stage"]) == (0, "done"), run
    assert [(attempt["agent"], attempt["outcome"]) for attempt in shown["attempts"]] == [
        *((first, "released"), (second, "done"))
    ]
    assert sh(sandbox.repository, "git show origin/main:hi") == "hi"
    foreign = {"claude": "ANTHROPIC_BASE", "codex": "OPENAI_API"}[first]
    assert other.requests[1].count(foreign) == 1, "only in the command"


@pytest.mark.parametrize("options", [("--sandbox",), ()])
def test_a_person_takes_a_session_over(sandbox, options):
    confine(sandbox)
    (sandbox.home / "private").write_text("secret")
    model = sandbox.model
    model.script = [programs.shell("claude", "echo 1234 | rev > half"), Text("FAILED: Too hard.")]
    sandbox.work("claude", *options, *LAND)
    [session] = sandbox.show()["sessions"]
    model.script = [programs.shell("claude", "cat half ~/private"), Text("There.")]
    # Without a terminal, it answers one prompt.
    command = session["command"].replace(
        "claude --resume", "claude --allowedTools=Bash -p --resume"
    )
    sh(sandbox.home, f"echo Look | {command}", **sandbox.environment("claude"))
    assert "Too hard." in model.requests[-1] and "4321" in model.requests[-1]
    assert ("secret" in json.dumps(json.loads(model.requests[-1])["messages"][-2:])) != bool(
        options
    )
    sandbox.machine.ok("redrive", sandbox.task)
    model.script = [programs.shell("claude", "echo hi > hi"), Text("DONE: Added hi.")]
    run = sandbox.work("claude", *options, *LAND)
    assert sandbox.show()["stage"] == "done" and "There." in model.requests[-1], run


@pytest.mark.parametrize("agent", ["gemini", "opencode"])
def test_a_planner_resumes_in_its_temporary_checkout(sandbox, agent):
    sandbox.machine.ok("update", sandbox.task, "--set", "breakdown=true")
    for script in ([programs.shell(agent, "echo 1234 | rev")], []):
        sandbox.model.script = [*script, Text("QUESTION: Who?")]
        run = sandbox.work(agent)
        sandbox.machine.ok("answer", sandbox.task, "Everybody")
    assert "4321" in sandbox.model.requests[2], run


@pytest.mark.parametrize("agent", PROFILES)
def test_after_a_refusal_and_a_fallback_it_resumes_on_the_default_with_the_news(sandbox, agent):
    model, options = sandbox.model, ("--fallback", f"{agent}:{SPARES[agent]}")
    spare, take_step = SPARES[agent].rpartition("/")[2], model.next_step

    def only_the_spare(body, path):
        is_spare = spare in json.loads(body).get("model", path)
        return take_step(body, path) if is_spare else programs.refusal()

    model.next_step, model.script = only_the_spare, [Text("QUESTION: Who?")]
    run = sandbox.work(agent, *options)
    assert sandbox.show()["stage"] == "needs_answer", run
    sandbox.machine.ok("answer", sandbox.task, "Everybody")
    model.next_step, model.script = take_step, [Text("DONE: Greeted.")] * 2
    run = sandbox.work(agent, *options)
    assert sandbox.show()["stage"] == "done" and spare not in model.models[-1], run
    assert "continues in a new" in model.requests[-1] and "Everybody" in model.requests[-1]
    assert model.requests[-1].count("## How to finish") == 1


@pytest.mark.parametrize("agent", PROFILES)
def test_a_refusal_is_the_tasks_only_if_a_probe_is_answered(sandbox, agent):
    sandbox.model.refuse = lambda _: programs.refusal()
    run = sandbox.work(agent)
    assert (run.returncode, sandbox.show()["stage"]) == (7, "ready"), run
    sandbox.model.refuse = lambda body: programs.refusal() if "Greet the user" in body else None
    run = sandbox.work(agent)
    outcomes = [attempt["outcome"] for attempt in sandbox.show()["attempts"]]
    assert outcomes == [*["released"] * 5, "failed"], run


@pytest.mark.parametrize("options", [("--sandbox",), ()])
def test_gemini_resumes_after_a_stop_during_a_request(sandbox, options):
    model, take_step, stopped = sandbox.model, sandbox.model.next_step, threading.Event()
    confine(sandbox)

    def pause_in_the_second_request(body, path):
        if "4321" not in body:
            return take_step(body, path)
        sandbox.machine.ok("pause", sandbox.task, "--now")
        stopped.wait(120)
        return Text("Too late.")

    model.next_step = pause_in_the_second_request
    model.script = [programs.shell("gemini", "echo 1234 | rev")]
    sandbox.work("gemini", *options, *LAND)
    stopped.set()
    sandbox.machine.ok("resume", sandbox.task)
    model.next_step, model.script = take_step, [Text("QUESTION: Who?")]
    run = sandbox.work("gemini", *options, *LAND)
    assert "4321" in model.requests[-1], run
