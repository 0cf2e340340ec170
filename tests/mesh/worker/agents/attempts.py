"""Attempts that end, and the sessions that later attempts resume."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from mesh.worker.agents.driver import AGENTS
from mesh.worker.agents.jobs import Work
from mesh.worker.agents.models import Purpose, Role
from mesh.worker.agents.run import AgentRun
from mesh.worker.agents.sessions import Sessions
from mesh.worker.clock import SYSTEM
from mesh.worker.protocols import Assignment, Command
from tests.mesh.worker.agents.conversing import STARTED, answer, say

UUID = "a6f2965f-6bff-416b-9b4a-7eb075860a1b"


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path / "user"))
    monkeypatch.delenv("CODEX_HOME", raising=False)

    def start(agent="codex", role=Role.IMPLEMENT, folder="work", trust=(), model=None, **more):
        client = SimpleNamespace(clock=SYSTEM, echo=print)
        assignment = Assignment({"id": "task", "short": "task"}, 1, client, trust=trust)
        session = Sessions(tmp_path, tmp_path).open(
            assignment, Purpose("task", role), AGENTS[agent], tmp_path / folder, model
        )
        command = Command((agent,), b"The task\n", stall_s=60)
        return AgentRun(command, AGENTS[agent], {}, job=Work("The task\n"), session=session, **more)

    return start


def finish(run, tokens=700, thread="one"):
    end = {"type": "turn.completed", "usage": {"input_tokens": tokens}}
    say(run, {**STARTED, "thread_id": thread}, answer("DONE: Yes.")[0], end)
    assert run.follow_up(0) is None
    return run.finish(0)


def failed(message):
    return STARTED, {"type": "turn.failed", "error": {"message": message}}


def resumed(run):
    return run.command.argv[2] if len(run.command.argv) > 1 else None
