"""Implicit sessions: unnamed callers get an identity, and their claims are released on exit."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from cli.client.session import find_session
from mesh.core import sessions
from mesh.observe.processes import inspect_process, is_running
from tests.cli.machine import ROOT, Machine
from tests.waiting import wait_until

#: An agent that claims the best task through a shell command, then works for a long time.
AGENT = """
import subprocess, sys, time
mesh = [sys.executable, "-m", "cli", "--home", sys.argv[1]]
line = " ".join(mesh) + " ready --claim"
subprocess.run(["sh", "-c", line + " && true"], check=True)
print("working", flush=True)
time.sleep(60)
"""


@contextmanager
def agent(machine: Machine) -> Iterator[subprocess.Popen[str]]:
    environment = {k: v for k, v in os.environ.items() if not k.endswith("SESSION_ID")}
    command = [sys.executable, "-c", AGENT, str(machine.home)]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, text=True, env=environment | {"PYTHONPATH": str(ROOT)}
    ) as process:
        try:
            assert process.stdout is not None
            while "working" not in process.stdout.readline():
                pass
            yield process
        finally:
            process.kill()


@pytest.mark.full
def test_agents_get_separate_sessions_and_a_dead_agents_claim_is_released(running: Machine) -> None:
    running.ok("create", "one")
    running.ok("create", "other")
    with agent(running) as first, agent(running):
        agents = running.ok("agents")
        assert len({agent["agent"] for agent in agents}) == 2
        assert running.ok("ready") == []
        first.kill()
        first.wait()
        (free,) = wait_until(lambda: running.ok("ready"), within_s=10)
        assert free["title"] in {"one", "other"}


@pytest.mark.full
def test_next_command_detects_a_dead_session_without_a_node(founded: Machine) -> None:
    founded.ok("create", "one")
    with agent(founded):
        assert founded.ok("ready") == []
    assert [task["title"] for task in founded.ok("ready")] == ["one"]


def test_agent_session_uses_the_agents_id(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CLAUDE_CODE_SESSION_ID", "1f0c9a2e-77")
    name, process = find_session()
    assert name == "@claude-code=1f0c9a2e-77"
    assert sessions.label(name) == "claude-code 1f0c9a2e"
    known = sessions.read_process(process)
    assert known is not None and is_running(known)


def test_reused_pid_is_distinguished() -> None:
    found = inspect_process(os.getpid())
    assert found is not None and is_running(found.process)
    assert not is_running(found.process._replace(began="0"))
    assert inspect_process(2**22 + 1) is None


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("fixer", "fixer"),
        ("@bash:4711:99", "bash 4711"),
        ("@code x/y=abcdefghij", "code x/y abcdefgh"),
    ],
)
def test_session_names_are_human_readable(name: str, shown: str) -> None:
    assert sessions.label(name) == shown
