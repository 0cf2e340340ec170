"""A person takes over a session of a stand-in for Claude Code; and wrong choices of models."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from mesh.features.agents.agent_sessions import _command
from tests.mesh.worker.git.projects import sh

pytestmark = pytest.mark.integration

#: Without `-p` it stands for the person, during whose session a worker starts and tidies up.
STAND_IN = """#!/bin/sh
if [ "$1" = --resume ]; then
  echo "$2" > mine
  (cd ../.. && mesh work --until-empty --worktree -- true)
  exec cat half mine
fi
echo half > half
echo '{"type": "result", "session_id": "s1", "result": "FAILED: Too hard."}'
"""


@pytest.mark.full
def test_workers_leave_the_worktree_to_the_person_and_then_keep_the_work(running, tmp_path):
    clone = tmp_path / "my shop"
    clone.mkdir()
    (tmp_path / "claude").write_text(STAND_IN)
    (tmp_path / "claude").chmod(0o755)
    path = os.pathsep.join([str(tmp_path), str(Path(sys.executable).parent), os.environ["PATH"]])
    sh(clone, "git init -q; git config user.name T; git config user.email t@example.com")
    sh(clone, "git commit -q --allow-empty -m Start")
    task = running.ok("create", "Greet", "--set", "max_retries=0")["id"]
    work = ("work", "--until-empty", "--worktree", "--no-sandbox", "--agent", "claude")
    running.run(*work, cwd=clone, PATH=path)
    [session] = running.ok("show", task)["sessions"]
    assert session["command"] in running.run("show", task).stdout
    printed = sh(tmp_path, session["command"], PATH=path, MESH_HOME=str(running.home))
    assert printed.split()[-2:] == ["half", "s1"]
    running.run(*work, cwd=clone, PATH=path)
    assert sh(clone, f"git show mesh/{task[:8]}-greet:mine") == "s1"
    assert not (clone / ".worktrees" / task[:8]).exists()


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize("signal", ["HUP", "INT", "TERM"])
def test_a_signal_that_ends_the_session_leaves_no_lock(tmp_path, shell, signal):
    sh(tmp_path, "git init -q; git commit -q --allow-empty -m Start; git branch task")
    # A terminal signals the whole process group.
    agent = ["sh", "-c", f"git worktree list --porcelain; kill -{signal} 0"]
    places = {"origin": str(tmp_path), "folder": str(tmp_path / "task")}
    record = SimpleNamespace(take_over=agent, is_confined=False, head="task", **places)
    command = [shell, "-c", _command(tmp_path, record)]
    run = subprocess.run(command, start_new_session=True, capture_output=True, check=False)
    assert b"\nlocked" in run.stdout
    assert "\nlocked" not in sh(tmp_path, "git worktree list --porcelain")


@pytest.mark.parametrize(
    "arguments",
    [
        "--escalate opus -- true",
        "--fallback codex -- true",
        "--agent claude --dry-run --fallback opus",
        "--agent claude --dry-run --escalate opus -- --model=sonnet",
    ],
)
def test_a_choice_that_cannot_take_effect_is_a_usage_error(founded, tmp_path, arguments):
    assert founded.run("work", *arguments.split(), cwd=tmp_path).returncode == 2
