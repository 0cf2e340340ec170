"""Running triggers and schedules by a clock that the test advances."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from attrs import define

from mesh.core.inputs import Now
from mesh.features.automation.runner import Runner
from mesh.node import node as nodes
from mesh.node.clock import system_now
from mesh.triggers import triggers
from tests.mesh.features.single_node import SingleNode

HOUR_S = 3_600
DAY_S = 24 * HOUR_S


@define
class Clock:
    """A clock that runs `ahead_s` seconds ahead of the system's."""

    ahead_s: int = 0

    def now(self) -> Now:
        now = system_now()
        return Now(now.mono_ms, now.wall_ms + 1_000 * self.ahead_s)


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Iterator[Clock]:
    fake = Clock()
    monkeypatch.setattr(nodes, "system_now", fake.now)
    monkeypatch.setattr(triggers, "SETTLE_MS", 0)
    return fake


async def titles(mesh: SingleNode, kind: str = "task") -> list[str]:
    return sorted(task["title"] for task in await mesh.do("list", kind=kind))


async def run_until_idle(runner: Runner) -> None:
    """Step the runner until no work remains."""
    while await runner.step():
        pass
    await runner.node.settled()


async def fail(mesh: SingleNode, task: str, times: int) -> None:
    for _ in range(times):
        await mesh.do("claim", node=task)
        await mesh.do("fail", node=task)
