"""Coding agent setup: instruction files, and hooks that never fail."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from cli.coding_agents.agent_files import EVENTS
from cli.coding_agents.hook import RESPONSE_TIMEOUT_S
from cli.coding_agents.hook_activity import has_timed_out
from mesh.operations.specs.memory import TOOLS
from tests.cli.machine import ROOT, Machine
from tests.mesh.features.documented import read

OTHERS = {
    "model": "opus",
    "hooks": {"Stop": [{"hooks": [{"type": "command", "command": "say done"}]}]},
}
#: Formatted as people and formatters do, with short values on one line.
HANDWRITTEN = """{
  "permissions": { "allow": ["Bash(ls:*)", "Read"] },
  "hooks": { "Stop": [{ "hooks": [{ "type": "command", "command": "say done" }] }] }
}
"""


@pytest.fixture
def project(tmp_path: Path) -> Path:
    (tmp_path / "project" / ".git").mkdir(parents=True)
    (tmp_path / "project" / "src").mkdir()
    return tmp_path / "project"


def files(folder: Path) -> dict[str, str]:
    return {str(p.relative_to(folder)): p.read_text() for p in folder.rglob("*") if p.is_file()}


@pytest.mark.parametrize("agent", TOOLS)
def test_setup_preserves_other_file_content(founded: Machine, project: Path, agent: str) -> None:
    texts = {
        "AGENTS.md": "# Rules\n\nBe kind.",
        ".claude/settings.json": HANDWRITTEN,
        ".codex/hooks.json": json.dumps(OTHERS, indent=2) + "\n",
        ".gemini/settings.json": json.dumps({"theme": "ä"}, ensure_ascii=False, indent="\t"),
        ".cursor/hooks.json": json.dumps({"version": 1, "hooks": {"stop": [{"command": "x"}]}}),
    }
    for name, text in texts.items():
        (project / name).parent.mkdir(exist_ok=True)
        (project / name).write_text(text)
    before = files(project)
    assert not json.loads(founded.run("--json", "setup", agent, "--check", cwd=project).stdout)[
        "data"
    ]["is_set_up"]
    assert files(project) == before
    founded.ok("setup", agent, cwd=project / "src")
    after = files(project)
    assert after["AGENTS.md"].startswith(before["AGENTS.md"])
    assert founded.ok("setup", agent, "--check", cwd=project)["is_set_up"]
    assert founded.ok("setup", agent, cwd=project)["changed"] == []
    for event in EVENTS[agent]:
        assert agent == "opencode" or any(
            f"hook {event} --for {agent}" in text for text in after.values()
        )
    assert len(founded.ok("setup", agent, "--mcp", cwd=project)["changed"]) == 1
    assert founded.ok("setup", agent, "--mcp", "--check", cwd=project)["is_set_up"]
    founded.ok("setup", agent, "--remove", cwd=project)
    last = files(project)
    assert last.keys() == before.keys()
    assert last["AGENTS.md"].rstrip("\n") == before["AGENTS.md"]
    for name in texts.keys() - {"AGENTS.md"}:
        assert last[name] == before[name]


@pytest.mark.parametrize("agent", [tool for tool in TOOLS if tool != "opencode"])
def test_hooks_are_silent_without_a_mesh(founded: Machine, project: Path, agent: str) -> None:
    """The settings are committed with the project, and reach people without `mesh`."""
    founded.ok("setup", agent, cwd=project)
    text = "".join(t for name, t in files(project).items() if name.endswith(".json"))
    calls = re.findall(r'"command": ("mesh .*?[^\\]")', text)
    assert len(calls) == len(EVENTS[agent])
    for event, call in zip(EVENTS[agent], map(json.loads, calls), strict=True):
        run = subprocess.run(
            ["/bin/sh", "-c", call],
            env={"PATH": "/nowhere"},
            capture_output=True,
            text=True,
            check=True,
        )
        read(agent, event, run.stdout)


def test_unreadable_settings_are_left_unchanged(founded: Machine, project: Path) -> None:
    (project / ".claude").mkdir()
    for text in ("{ // mine\n}", '{"hooks": []}', '{"hooks": {"Stop": 3}}', "[]"):
        (project / ".claude" / "settings.json").write_text(text)
        assert founded.run("setup", "claude", cwd=project).returncode == 5
        assert files(project) == {".claude/settings.json": text}


@pytest.mark.parametrize("stdin", ["", "{", "[]", "null", '{"session_id": 3}', "\0" * 99])
def test_a_hook_never_fails(tmp_path: Path, founded: Machine, stdin: str) -> None:
    for machine in (Machine(tmp_path / "nowhere"), founded):
        for event in ("PreToolUse", "nonsense"):
            run = machine.run("hook", event, "--for", "claude", stdin=stdin)
            assert (run.returncode, run.stdout, run.stderr) == (0, "", "")
    run = founded.run("hook", "preToolUse", "--for", "cursor", stdin=stdin)
    assert json.loads(run.stdout) == {"permission": "allow"}


def test_mistyped_hook_blocks_nothing(founded: Machine) -> None:
    for arguments in (["hook"], ["hook", "Stop"], ["hook", "Stop", "--for", "nobody"]):
        assert founded.run(*arguments).returncode == 1, (
            "2 would refuse what the agent is about to do"
        )
    assert founded.run("create").returncode == 2


def test_hook_does_not_wait_for_stdin_to_close(running: Machine) -> None:
    reader, writer = os.pipe()
    os.write(writer, b'{"session_id": "1f0c"}')
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    arguments = ["hook", "SessionStart", "--for", "claude"]
    run = subprocess.run(
        [sys.executable, "-m", "cli", "--home", str(running.home), *arguments],
        stdin=reader,
        capture_output=True,
        text=True,
        env=environment,
        timeout=30,
        check=True,
    )
    os.close(reader)
    os.close(writer)
    assert "You are claude-code 1f0c at" in run.stdout


def test_unresponsive_node_is_awaited_only_once(running: Machine) -> None:
    def wait_s() -> float:
        began = time.monotonic()
        run = running.run("hook", "PreToolUse", "--for", "claude", stdin='{"session_id": "1f0c"}')
        assert (run.returncode, run.stdout, run.stderr) == (0, "", "")
        return time.monotonic() - began

    assert running.pid is not None
    os.kill(running.pid, signal.SIGSTOP)
    try:
        assert wait_s() >= RESPONSE_TIMEOUT_S
        assert min(wait_s() for _ in range(3)) < RESPONSE_TIMEOUT_S
    finally:
        os.kill(running.pid, signal.SIGCONT)
    output = running.run("hook", "SessionStart", "--for", "claude", stdin="{}").stdout
    assert "You are" in output, "the start hook always calls the node"


def test_agent_learns_how_to_get_a_briefing_that_is_late(running: Machine) -> None:
    assert running.pid is not None
    os.kill(running.pid, signal.SIGSTOP)
    try:
        run = running.run("hook", "SessionStart", "--for", "gemini", stdin="{}")
    finally:
        os.kill(running.pid, signal.SIGCONT)
    assert (run.returncode, run.stderr) == (0, "")
    assert "`mesh prime`" in json.loads(run.stdout)["hookSpecificOutput"]["additionalContext"]
    assert not has_timed_out(running.home), "the first edits are still checked against the plan"


def test_agent_is_notified_when_no_node_runs(founded: Machine) -> None:
    run = founded.run("hook", "SessionStart", "--for", "claude", stdin="{}")
    assert (
        "`mesh up` starts it" in json.loads(run.stdout)["hookSpecificOutput"]["additionalContext"]
    )


def test_doctor_reports_which_hooks_are_active(running: Machine, project: Path) -> None:
    def finding() -> dict[str, object]:
        found = json.loads(running.run("--json", "doctor").stdout)["data"]
        (hooks,) = (item for item in found if item["check"] == "hooks")
        return dict(hooks)

    running.ok("setup", "claude", cwd=project)
    assert finding()["ok"] and "not called yet" in str(finding()["found"])
    session = json.dumps({"session_id": "1f0c"})
    output = running.run("hook", "SessionStart", "--for", "claude", stdin=session).stdout
    assert "You are claude-code 1f0c at" in output
    running.run("hook", "Stop", "--for", "claude", stdin=session)
    assert "SessionStart" in str(finding()["found"]) and "Stop never" not in str(finding()["found"])
    long_ago_s = time.time() - 12 * 86_400
    os.utime(running.home / "hooks" / "claude" / "SessionStart", (long_ago_s, long_ago_s))
    assert not finding()["ok"] and "SessionStart 12 days ago" in str(finding()["found"])


#: A script that drives a plugin as both versions of OpenCode do.
HOST = """
const { default: plugin } = await import(process.argv[2])
const hooks = {}, prompts = []
const on = (kind) => ({ hook: async (name, call) => { hooks[`${kind}.${name}`] = call } })
const prompt = async (given) => prompts.push(given)
const session = { ...on("session"), prompt }
await plugin.setup({ location: { directory: "." }, session, tool: on("tool") })
const event = { sessionID: "s1", system: [], tool: "shell", background: [] }
await hooks["session.context"](event)
await hooks["session.context"](event)
await hooks["tool.execute.before"](event)
await hooks["session.experimental.idle"](event)
const old = await plugin.server({ client: { session: { prompt } }, directory: "." })
const output = { system: [] }
await old["experimental.chat.system.transform"]({ sessionID: "s2" }, output)
await old["tool.execute.before"]({ sessionID: "s2" })
await old.event({ event: { type: "session.idle", properties: { sessionID: "s2" } } })
console.log(JSON.stringify({ system: event.system, old: output.system, prompts }))
"""


@pytest.mark.skipif(shutil.which("node") is None, reason="there is no node to run a plugin")
def test_opencode_plugin_supports_both_versions(
    running: Machine, project: Path, tmp_path: Path
) -> None:
    running.ok("setup", "opencode", cwd=project)
    plugin = project / ".opencode" / "plugins" / "mesh.js"
    answer = json.dumps({"text": "told", "halts": False})
    mesh = tmp_path / "bin" / "mesh"
    mesh.parent.mkdir()
    mesh.write_text(f"#!/bin/sh\ncase $* in *'hook use'*) ;; *) echo '{answer}';; esac\n")
    mesh.chmod(0o755)
    (tmp_path / "host.mjs").write_text(HOST)
    run = subprocess.run(
        ["node", str(tmp_path / "host.mjs"), str(plugin)],
        capture_output=True,
        text=True,
        env={**os.environ, "PATH": f"{mesh.parent}:{os.environ['PATH']}"},
        check=False,
    )
    found = json.loads(run.stdout)
    assert found["system"] == [{"type": "text", "text": "told"}] * 2
    assert found["old"] == ["told"]
    assert [prompt.get("text") for prompt in found["prompts"]] == ["told", None]
