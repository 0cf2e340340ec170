"""One agent is one session in its shell, its hooks, its MCP server and its sandbox."""

from __future__ import annotations

import errno
import json
import os
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest

from cli.client import session_records
from cli.client.session import find_session
from cli.coding_agents.agent_files import UNSANDBOXED, config_files, mcp_config
from mesh.api.socket import client
from mesh.core import sessions
from mesh.core.errors import Denied
from mesh.features.runs.claim_reaper import release_dead_claims
from mesh.observe.processes import inspect_process
from mesh.operations.specs import GROUPS, OPERATIONS
from tests.cli.machine import ROOT, Machine
from tests.mesh.features.members import mesh_of

CODEX_IDS = ("01a20000-1e06-7e23-bc0d-5c9400000001", "01a20000-e5df-7181-87b5-19fb00000002")
#: A process that this PID namespace does not have.
UNKNOWN_PROCESS = "2:99999999999"


def finish(task: str, **meta: object) -> str:
    params = {"name": "finish", "arguments": {"id": task, "outcome": "done"}, "_meta": meta}
    return json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}) + "\n"


def test_codex_sessions_that_start_together_have_different_names():
    assert (
        len({sessions.label(sessions.of_program("codex", session_id)) for session_id in CODEX_IDS})
        == 2
    )


async def test_a_claim_from_a_sandbox_is_not_reaped(tmp_path: Path):
    session = sessions.of_program("codex", CODEX_IDS[0])
    async with mesh_of(tmp_path) as mesh:
        first, second = await mesh.anna.new("One"), await mesh.anna.new("Two")
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as earlier_run:  # noqa: ASYNC220
            process = inspect_process(earlier_run.pid).process.text()
            await mesh.anna.do("claim", session, node=first, process=process)
        await release_dead_claims(mesh.anna.node)
        await mesh.anna.do("claim", session, node=second, process=UNKNOWN_PROCESS)
        await release_dead_claims(mesh.anna.node)
        statuses = [(await mesh.anna.do("show", node=task))["status"] for task in (first, second)]
        assert statuses == ["pending", "claimed"]


def test_a_sandboxed_command_names_the_process_that_its_hooks_saw(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    session = sessions.of_program("claude-code", "s1")
    monkeypatch.setenv("CLAUDE_CODE_SESSION_ID", "s1")
    session_records.record_session(tmp_path, session, UNKNOWN_PROCESS, is_only_session=True)
    assert find_session(tmp_path)[1] != UNKNOWN_PROCESS
    monkeypatch.setattr(session_records, "_pid_namespace", lambda: "pid:[1]")
    assert find_session(tmp_path) == (session, UNKNOWN_PROCESS)
    session_records.delete_ended(tmp_path)
    assert not list((tmp_path / "hooks" / "sessions").iterdir())


@pytest.mark.integration
def test_tools_and_shell_are_the_same_agent(running: Machine):
    first, second, third = (running.ok("create", title)["id"] for title in ("One", "Two", "Three"))

    running.ok("claim", first, CODEX_SESSION_ID=CODEX_IDS[0])
    running.run("mcp", stdin=finish(first, sessionId=CODEX_IDS[0], **{"x-codex-turn-metadata": {}}))

    # Gemini CLI tells only its hooks the id.
    running.run("hook", "SessionStart", "--for", "gemini", stdin='{"session_id": "g1"}')
    assert running.ok("claim", second)["claim"]["session"] == "@gemini=g1"
    running.run("mcp", stdin=finish(second))

    # After `claude --continue`, the MCP server has another id than the shell.
    running.run("hook", "SessionStart", "--for", "claude", stdin='{"session_id": "resumed"}')
    running.ok("claim", third, CLAUDE_CODE_SESSION_ID="resumed")
    running.run("mcp", stdin=finish(third), CLAUDE_CODE_SESSION_ID="at-start")

    assert [task["status"] for task in running.ok("list", "--kind", "task")] == ["completed"] * 3


@pytest.mark.integration
def test_the_finish_tool_checks_the_commits_in_the_agents_folder(running: Machine, tmp_path: Path):
    repository = tmp_path / "repository"
    repository.mkdir()
    task = running.ok("create", "Design")["id"]
    running.ok("plan", "add", "Plan", "--phase", "design: docs/**")
    running.ok("--session", "ada", "claim", task)
    (repository / "main.py").write_text("")
    git = ["git", "-c", "user.name=t", "-c", "user.email=t@example.com"]
    later = {**os.environ, "GIT_COMMITTER_DATE": "2090-01-01T00:00:00Z"}
    for arguments in (["init", "-q"], ["add", "."], ["commit", "-qm", "code"]):
        subprocess.run([*git, *arguments], cwd=repository, env=later, check=True)
    run = running.run("--session", "ada", "mcp", stdin=finish(task), cwd=repository)
    result = json.loads(run.stdout)["result"]
    assert result["isError"] and "main.py" in result["content"][0]["text"]


async def test_a_subagent_does_not_swallow_the_news_of_a_lost_claim(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:

        async def halts(**more: str) -> bool:
            response = await mesh.anna.do("hook", "a", event="PreToolUse", tool="claude", **more)
            return response["halts"] and "cancelled" in response["text"]

        task = await mesh.anna.new("One")
        await mesh.anna.do("claim", "a", node=task)
        assert not await halts()
        await mesh.anna.do("update", node=task, set=[["status", "cancelled"]])
        assert [await halts(subagent="s1"), await halts(subagent="s1")] == [True, False]
        assert [await halts(), await halts()] == [True, False]


@pytest.mark.integration
def test_gemini_is_not_primed_before_every_prompt(running: Machine):
    def hook(event: str, trigger: str = "") -> str:
        stdin = json.dumps({"session_id": "g1", "trigger": trigger})
        return running.run("hook", event, "--for", "gemini", stdin=stdin).stdout

    assert "mesh ready" in hook("SessionStart")
    assert hook("PreCompress", "auto") + hook("BeforeAgent") == ""
    assert "mesh ready" in hook("PreCompress", "manual") + hook("BeforeAgent")


@pytest.mark.integration
@pytest.mark.skipif(shutil.which("node") is None, reason="needs Node.js")
def test_opencode_does_not_wake_a_finished_subagent(tmp_path: Path):
    plugin = (ROOT / "cli" / "coding_agents" / "opencode.js").read_text()
    mesh = json.dumps("""echo '{"text": "Still held"}'; :""")
    (tmp_path / "plugin.mjs").write_text(plugin.replace('"mesh"', mesh))
    script = """
        import plugin from "./plugin.mjs"
        const session = {
          get: async ({ path }) => ({ data: path.id === "child" ? { parentID: "parent" } : {} }),
          prompt: async ({ path }) => console.log(path.id),
        }
        const hooks = await plugin.server({ client: { session }, directory: "." })
        for (const sessionID of ["child", "parent"])
          await hooks.event({ event: { type: "session.idle", properties: { sessionID } } })
    """
    (tmp_path / "agent.mjs").write_text(script)
    assert subprocess.check_output(["node", "agent.mjs"], cwd=tmp_path, text=True) == "parent\n"


def test_a_forbidden_socket_is_blamed_on_the_sandbox(monkeypatch: pytest.MonkeyPatch):
    def forbidden(*_: object) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(client, "socket", forbidden)
    monkeypatch.setenv("CODEX_SESSION_ID", CODEX_IDS[0])
    with pytest.raises(Denied, match="the sandbox of Codex") as caught:
        client.call("node.sock", "ready", {}, warn=print)
    assert "mesh setup codex" in caught.value.hint


def test_only_subcommands_that_start_no_programs_leave_the_sandbox(tmp_path: Path):
    assert set(UNSANDBOXED) <= {*OPERATIONS, *GROUPS}
    assert not {"work", "spawn", "gate", "trigger", "land", "create", "update"} & set(UNSANDBOXED)
    settings = ""
    for part in config_files("claude", tmp_path, "mesh")[1:]:
        settings = part.add(settings)
    excluded = json.loads(settings)["sandbox"]["excludedCommands"]
    assert excluded == [f"mesh {name} *" for name in UNSANDBOXED]


def test_setup_recognizes_the_instruction_line_of_earlier_releases(tmp_path: Path):
    line = (
        "The work on this project is shared in a mesh: `mesh prime` says what is going on, what is "
        "free and what was decided."
    )
    parts = {part.path.name: part for part in config_files("cursor", tmp_path, "mesh")}
    for name, earlier, rest in (
        ("AGENTS.md", f"# Rules\n\n{line}\n", "# Rules\n"),
        ("mesh.mdc", f"---\ndescription: The mesh\nalwaysApply: true\n---\n\n{line}\n", ""),
    ):
        assert parts[name].add(earlier) == earlier
        assert parts[name].drop(earlier) == rest
        assert line not in parts[name].add(rest)


def test_setup_upgrades_and_removes_an_earlier_codex_server(tmp_path: Path):
    earlier = 'model = "x"\n\n[mcp_servers.mesh]\ncommand = "mesh"\nargs = ["mcp"]\n'
    part = mcp_config("codex", tmp_path, "mesh")
    upgraded = part.add(earlier)
    assert "MESH_SESSION" in tomllib.loads(upgraded)["mcp_servers"]["mesh"]["env_vars"]
    assert part.add(upgraded) == upgraded
    assert part.drop(upgraded) == part.drop(earlier) == 'model = "x"\n'
