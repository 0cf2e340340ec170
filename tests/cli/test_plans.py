"""Plan enforcement in agent hooks, in git hooks, and when a task is finished."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from mesh.features.coding_agents.hook_formats import files_of
from mesh.operations.specs.memory import TOOLS
from tests.cli.commands.repositories import Git, git, repository
from tests.cli.machine import Machine
from tests.mesh.features.documented import read

__all__ = ["git", "repository"]

PATCH = (
    "*** Begin Patch\n*** Update File: src/a.py\n*** Move to: src/b.py\n@@\n-x\n+y\n*** End Patch"
)
#: Each agent's hook payload for an edit of a file.
EDITS = {
    "claude": {"tool_name": "Edit", "tool_input": {"file_path": "src/a.py", "new_string": "x"}},
    "codex": {"tool_name": "apply_patch", "tool_input": {"command": PATCH}},
    "cursor": {"tool_name": "Write", "tool_input": {"file_path": "src/a.py"}},
    "gemini": {"tool_name": "write_file", "tool_input": {"file_path": "src/a.py"}},
    "opencode": {"tool_name": "edit", "tool_input": {"filePath": "src/a.py"}},
}
EVENTS = {"cursor": "preToolUse", "gemini": "BeforeTool", "opencode": "use"}


def test_only_tools_that_change_files_name_files() -> None:
    assert files_of(EDITS["codex"]) == ["src/a.py", "src/b.py"]
    assert files_of({"tool_name": "Read", "tool_input": {"file_path": "a"}}) == []
    assert files_of({"tool_name": "Bash", "tool_input": {"command": PATCH}}) == []
    for payload in ({}, {"tool_name": "Edit"}, {"tool_name": 1, "tool_input": [1]}):
        assert files_of(payload) == []


def test_an_edit_outside_of_the_plan_is_refused_by_every_agents_hook(
    running: Machine, repository: Path
) -> None:
    running.ok("plan", "add", "--phase", "design: docs/**")
    for agent in TOOLS:
        payload = json.dumps({"cwd": str(repository), "session_id": "s", **EDITS[agent]})
        event = EVENTS.get(agent, "PreToolUse")
        run = running.run("hook", event, "--for", agent, stdin=payload, cwd=repository)
        assert run.returncode == 0
        assert "plan_violation: src/a.py is outside of the phase design" in run.stdout
        if agent != "opencode":
            assert read(agent, event, run.stdout) and '"deny"' in run.stdout
        allowed = payload.replace("src/", "docs/")
        run = running.run("hook", event, "--for", agent, stdin=allowed, cwd=repository)
        assert "plan_violation" not in run.stdout


@pytest.mark.full
def test_commit_outside_the_plan_is_refused_and_a_bypass_is_caught_at_done(
    running: Machine, repository: Path, git: Git
) -> None:
    running.ok("install-hooks", "--", "true", cwd=repository)
    running.ok("plan", "add", "--phase", "design: docs/**", "--phase", "build: src/**")
    task = running.ok("create", "Draw the plan")["short"]
    running.ok("--session", "ada", "claim", task)
    for folder in ("docs", "src"):
        (repository / folder).mkdir()
        (repository / folder / "a.txt").write_text("x")
    git("add", "docs")
    assert git("commit", "-m", "drawn").returncode == 0
    git("add", "src")
    refused = git("commit", "-m", "built")
    assert refused.returncode != 0
    assert "plan_violation: src/a.txt is outside of the phase design" in refused.stderr
    assert git("commit", "--no-verify", "-m", "built all the same").returncode == 0

    run = running.run("--json", "--session", "ada", "done", task, cwd=repository)
    assert run.returncode == 5
    error = json.loads(run.stdout)["error"]
    assert error["code"] == "plan_violation" and "src/a.txt" in error["message"]
    broken = running.ok("--session", "boss", "prime")["broken"]
    assert any("ada" in line and "src/a.txt" in line for line in broken)

    running.ok("plan", "phase", "build")
    assert running.ok("--session", "ada", "done", task, cwd=repository)["status"] == "completed"


def test_path_argument_is_checked_against_the_plan(running: Machine, repository: Path) -> None:
    running.ok("plan", "add", "--phase", "all: docs/**")
    (repository / "docs").mkdir()
    assert running.ok("plan", "check", "x.md", "y.md", cwd=repository / "docs") == [
        {"path": name, "file": f"docs/{name}"} for name in ("x.md", "y.md")
    ]
    run = running.run("plan", "check", "check", cwd=repository)
    assert run.returncode == 5
    assert "check is outside of the phase all" in run.stderr
