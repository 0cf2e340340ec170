"""The real coding agents in the sandbox. See `test_real_agents` for how to run these tests."""

from __future__ import annotations

import json

import pytest

from mesh.worker.agents.driver import PROFILES
from tests.agents import programs
from tests.agents.isolation import pytestmark, sandbox
from tests.agents.model import Text
from tests.mesh.worker.git.projects import sh
from tests.mesh.worker.sandbox.site import srt_path

__all__ = ["pytestmark", "sandbox"]


@pytest.mark.parametrize("tool", ["bubblewrap", "srt"])
@pytest.mark.parametrize("agent", PROFILES)
def test_confined_it_commits_uses_the_meshs_tools_and_lands(sandbox, agent, tool, monkeypatch):
    if tool == "srt":
        monkeypatch.setenv("PATH", srt_path(), prepend=":")
    monkeypatch.setattr("tests.cli.machine.RUN_S_MAX", 240)
    repository, task, private = sandbox.repository, sandbox.task, sandbox.home / "private"
    private.write_text("secret")
    sh(
        repository,
        f"""
        git clone -q --bare . ../origin && git remote add origin ../origin
        git config mesh.allowHost {sandbox.model.url.removeprefix("http://")}
        git config mesh.sandboxTool {tool}
        git config mesh.allowEnv npm_config_offline
        git config mesh.allowRead ~/.profile
        """,
        HOME=str(sandbox.home),
    )
    sandbox.machine.ok("setup", agent, "--mcp", cwd=repository)
    programs.trust(agent, sandbox.home, repository)
    sandbox.model.script = [
        programs.shell(
            agent, f"sh -c 'cat {private}' > hi || echo hi > hi; git add hi; git commit -m greet"
        ),
        programs.shell(agent, f"mesh comment {task} 'From the shell'; mesh invite --role root"),
        programs.mesh_tool(agent, "update", id=task, note="From a tool"),
        Text("I have added it."),
        Text("DONE: Added hi."),
    ]
    allowed = ("--", "--allowed-tools", "mcp_mesh_update") if agent == "gemini" else ()
    run = sandbox.work(agent, "--sandbox", "--land", "main", "--check", "grep hi hi", *allowed)
    shown = sandbox.show()
    assert shown["stage"] == "done", run
    comments = [comment["text"] for comment in shown["fields"]["comments"]]
    assert comments[:2] == ["From the shell", "From a tool"]
    assert "a confined command cannot use invite" in sandbox.model.requests[2]
    assert "Added hi." in json.dumps(shown)
    assert "greet" in sh(repository, "git log --format=%s origin/main").split("\n")


@pytest.mark.parametrize("options", [(), ("--worktree",)])
def test_unconfined_codex_commits_but_cannot_write_hooks_or_configuration(sandbox, options):
    git = sandbox.repository / ".git"
    script = (
        f"touch {git}/hooks/planted; git config planted.key 1; "
        "echo hi > hi; git add hi; git commit -m greet"
    )
    sandbox.model.script = [programs.shell("codex", script), Text("DONE: Added hi.")]
    run = sandbox.work("codex", *options)
    assert "greet" in sh(git, "git log --all --format=%s").split("\n"), sandbox.model.requests[-1]
    assert not (git / "hooks/planted").exists()
    assert "planted" not in (git / "config").read_text()
    assert run.returncode == 0, run
