"""A session of each coding agent, using only its documented hook input and output."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import pytest

from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.mesh.features.documented import read, text_in

PRINTED: Final = "make: *** [all] Error 1\n{}: error: no ink\n"


class Agent(NamedTuple):
    """A coding agent's hook events with their payloads, and where it passes its session id."""

    start: tuple[str, dict[str, Any]]
    use: tuple[str, dict[str, Any]]
    used: tuple[str, dict[str, Any]] | None
    stop: tuple[str, dict[str, Any]]
    #: Extra payload fields of the stop events at which the agent must not be continued.
    quiet_stops: tuple[dict[str, Any], ...]
    end: tuple[str, dict[str, Any]]
    id_key: str
    variable: str


BASH: Final = {"tool_name": "Bash", "tool_input": {"command": "make"}, "tool_use_id": "t1"}
SHELL: Final = {"tool_name": "run_shell_command", "tool_input": {"command": "make"}}
AGENTS: Final = {
    "claude": Agent(
        ("SessionStart", {"source": "startup", "model": "opus"}),
        ("PreToolUse", BASH),
        (
            "PostToolUseFailure",
            {**BASH, "error": f"Exit code 2\n{PRINTED.format('a.c:1')}", "is_interrupt": False},
        ),
        ("Stop", {"stop_hook_active": False, "background_tasks": [], "session_crons": []}),
        (
            {"stop_hook_active": True},
            {"background_tasks": [{"id": "b1", "type": "shell", "status": "running"}]},
        ),
        ("SessionEnd", {"reason": "prompt_input_exit"}),
        "session_id",
        "CLAUDE_CODE_SESSION_ID",
    ),
    "codex": Agent(
        ("SessionStart", {"source": "startup", "model": "gpt", "turn_id": "1"}),
        ("PreToolUse", {**BASH, "turn_id": "1"}),
        ("PostToolUse", {**BASH, "tool_response": PRINTED.format("b.c:2")}),
        ("Stop", {"stop_hook_active": False, "last_assistant_message": None}),
        ({"stop_hook_active": True},),
        ("SessionEnd", {}),
        "session_id",
        "CODEX_SESSION_ID",
    ),
    "gemini": Agent(
        ("SessionStart", {"source": "startup"}),
        ("BeforeTool", SHELL),
        (
            "AfterTool",
            {**SHELL, "tool_response": {"llmContent": PRINTED.format("c.c:3"), "error": {}}},
        ),
        ("AfterAgent", {"prompt": "x", "prompt_response": "y", "stop_hook_active": False}),
        ({"stop_hook_active": True},),
        ("SessionEnd", {"reason": "exit"}),
        "session_id",
        "GEMINI_SESSION_ID",
    ),
    "cursor": Agent(
        ("sessionStart", {"is_background_agent": False, "composer_mode": "agent"}),
        ("preToolUse", {"tool_name": "Shell", "tool_input": {"command": "make"}}),
        None,
        ("stop", {"status": "completed", "loop_count": 0}),
        ({"loop_count": 1}, {"status": "aborted"}, {"status": "error"}),
        ("sessionEnd", {"reason": "completed"}),
        "conversation_id",
        "CURSOR_SESSION_ID",
    ),
}


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    """One node for all tests, since sessions do not see each other's state."""
    machine = Machine(tmp_path_factory.mktemp("agents") / "one")
    machine.ok("init", "--name", "acme")
    machine.ok("up", *LOOPBACK_ONLY)
    yield machine
    machine.end()


@pytest.mark.parametrize("tool", AGENTS)
def test_session_receives_context_in_its_agents_format(running: Machine, tool: str) -> None:
    agent = AGENTS[tool]

    def hook(event: tuple[str, dict[str, Any]], **more: Any) -> str:
        name, payload = event
        sent = {agent.id_key: "s1", "hook_event_name": name, "cwd": "/srv", **payload, **more}
        run = running.run("hook", name, "--for", tool, stdin=json.dumps(sent))
        assert (run.returncode, run.stderr) == (0, "")
        return text_in(read(tool, name, run.stdout))

    running.ok("error", "add", "lib/x.c:99: error: no ink", "--fix", "buy some")
    task = running.ok("create", "Print it")["short"]
    assert f'{task} "Print it"' in hook(agent.start)
    running.ok("claim", task, **{agent.variable: "s1"})
    assert hook(agent.use) == ""
    for extra in agent.quiet_stops:
        assert hook(agent.stop, **extra) == ""
    assert f'This session still has claims, so no one else can take: {task} "Print it"' in (
        hook(agent.stop)
    )
    assert hook(agent.stop) == ""
    if agent.used:
        assert hook(agent.used).endswith('"buy some"')
    running.ok("--session", "boss", "update", task, "--set", "status=cancelled")
    assert f'Your claim on {task} "Print it" has ended: cancelled.' in hook(agent.use)
    assert hook(agent.use) == ""
    assert hook(agent.end) == ""


def test_forked_session_receives_context_at_its_first_tool_use(running: Machine) -> None:
    """Claude Code drops the start hook's output for a forked session."""

    def hook(event: str, **more: str) -> str:
        sent = json.dumps({"session_id": "s2", **more})
        run = running.run("hook", event, "--for", "claude", stdin=sent)
        return text_in(read("claude", event, run.stdout))

    assert hook("SessionStart", source="fork") == ""
    assert "You are claude-code s2 at" in hook("PreToolUse")
    assert hook("PreToolUse") == ""
