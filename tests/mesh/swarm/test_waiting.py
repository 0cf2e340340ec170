"""Tracking agents that wait for work, by the time of their last request."""

from __future__ import annotations

from mesh.swarm.regions import IDLE_TIMEOUT_MS, WAITING_MAX, IdleAgents


def test_agent_that_stops_asking_is_no_longer_waiting() -> None:
    waiting = IdleAgents()
    waiting.found_none("a", 0)
    waiting.found_none("b", 10)
    waiting.found_none("a", IDLE_TIMEOUT_MS - 1)
    assert waiting.count(IDLE_TIMEOUT_MS) == 2
    assert waiting.waited_ms("a", IDLE_TIMEOUT_MS) == IDLE_TIMEOUT_MS
    assert waiting.count(IDLE_TIMEOUT_MS + 10) == 1, "b has left"
    assert waiting.waited_ms("b", IDLE_TIMEOUT_MS + 10) == 0
    waiting.found("a")
    assert waiting.count(IDLE_TIMEOUT_MS + 10) == 0


def test_waiting_agents_are_bounded() -> None:
    waiting = IdleAgents()
    for number in range(WAITING_MAX + 10):
        waiting.found_none(str(number), 0)
    assert waiting.count(0) == WAITING_MAX
