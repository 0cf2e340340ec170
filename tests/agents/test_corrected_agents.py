"""Corrections reach real coding agents in the sandbox. `test_real_agents` says how to run it."""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from mesh.worker.agents.driver import PROFILES
from tests.agents import programs
from tests.agents.isolation import pytestmark, sandbox
from tests.agents.model import Text
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.mesh.worker.git.projects import sh

__all__ = ["pytestmark", "sandbox"]

_CALLS = {"tool_use", "custom_tool_call", "functionCall"}
_RESULTS = {"tool_result", "custom_tool_call_output", "functionResponse"}


@pytest.fixture
def laptop(sandbox, tmp_path):
    machine, ticket = Machine(tmp_path / "laptop"), sandbox.machine.ok("invite")["tickets"][0]
    try:
        machine.ok("join", ticket, "--name", "laptop", *LOOPBACK_ONLY)
        yield machine
    finally:
        machine.end()


def count(value, kinds):
    """Count the parts of a request's conversation that are of one of *kinds*."""
    if isinstance(value, list):
        return sum(count(part, kinds) for part in value)
    if not isinstance(value, dict):
        return 0
    is_one = not kinds.isdisjoint((*value, str(value.get("type"))))
    return is_one + sum(count(part, kinds) for name, part in value.items() if name != "tools")


@pytest.mark.timeout(900)
@pytest.mark.parametrize("agent", PROFILES)
def test_confined_it_is_corrected_from_another_node(sandbox, laptop, agent, monkeypatch):
    # The agent starts three times.
    monkeypatch.setattr("tests.cli.machine.RUN_S_MAX", 720)
    repository, task, model = sandbox.repository, sandbox.task, sandbox.model
    sh(
        repository,
        f"""
        git clone -q --bare . ../origin && git remote add origin ../origin
        git config mesh.allowHost {model.url.removeprefix("http://")}
        git config mesh.allowEnv npm_config_offline
        git config mesh.allowRead ~/.profile
        """,
        HOME=str(sandbox.home),
    )
    programs.trust(agent, sandbox.home, repository)
    model.script = [
        programs.shell(agent, "echo memory > cache; sleep 600"),
        programs.shell(agent, "echo redis > cache; while test -e hold; do sleep 0.1; done"),
        Text("DONE: Used Redis."),
        Text("DONE: Kept the API too."),
    ]

    def wait_for(condition):
        while not condition():
            assert not run.done(), run.result()
            time.sleep(0.1)

    def caches():
        return {path.read_text(): path for path in repository.glob(".worktrees/*/cache")}

    with ThreadPoolExecutor() as pool:
        run = pool.submit(sandbox.work, agent, "--sandbox", "--land", "main", "--check", "true")
        wait_for(lambda: "memory\n" in caches())
        hold = caches()["memory\n"].with_name("hold")
        hold.touch()
        assert laptop.ok("tell", task, "Use REDIS-7", "--now")["effect"] == "interrupt"
        wait_for(lambda: "redis\n" in caches())
        assert laptop.ok("tell", task, "Keep API-9")["effect"] == "next_turn"
        wait_for(lambda: len(sandbox.show()["corrections"]) == 2)
        hold.unlink()
    shown = sandbox.show()
    assert (shown["stage"], shown["flags"], len(shown["attempts"])) == ("done", [], 1), run.result()
    assert [one["state"] for one in shown["corrections"]] == ["seen", "seen"]
    _, interrupted, _, last = model.requests
    assert "REDIS-7" in interrupted and "Greet the user" in interrupted
    assert all(text in last for text in ("REDIS-7", "Used Redis.", "API-9"))
    # Providers refuse a conversation in which a tool call has no result.
    for request in map(json.loads, (interrupted, last)):
        assert count(request, _CALLS) == count(request, _RESULTS)
    assert count(json.loads(last), _CALLS) >= 1
    assert sh(repository, "git show origin/main:cache") == "redis"
