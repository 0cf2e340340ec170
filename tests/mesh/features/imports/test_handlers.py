"""The import operation yields to other calls and stops if the state is reloaded."""

from __future__ import annotations

import base64
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
from attrs import frozen

from mesh.core.errors import Unavailable
from mesh.features.imports import handlers as importing
from mesh.features.imports.batches import Batch
from mesh.features.imports.report import Report
from mesh.features.imports.sample import sample_tracker
from mesh.node.node import open_node
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from tests.mesh.features.tracker import a_node, import_lines
from tests.mesh.node.nodes import founded


@frozen
class Plan:
    """A fake import plan that writes nothing, and calls `at_step` at each step."""

    at_step: Callable[[int], None]

    @property
    def report(self) -> Report:
        return Report(bytes(16), [])

    def steps(self) -> Iterator[Batch]:
        for number in range(10):
            self.at_step(number)
            yield ()


@asynccontextmanager
async def offline_context(path: Path) -> AsyncIterator[Context]:
    async with open_node(founded(path), listen=(), mdns=False, is_offline=True) as node:
        yield Context(node, is_running=False)


async def import_beads(context: Context, data: bytes) -> Any:
    args = {"content": base64.b64encode(data).decode()}
    return await perform(context, OPERATIONS["import_beads"], args)


@pytest.mark.full
def test_plan_without_changes_still_yields() -> None:
    """Without checkpoints, 10,000 unchanged issues would block heartbeats for a second."""
    node, data = a_node(), sample_tracker(issues=200)
    import_lines(node, data)
    again = import_lines(node, data)
    assert again.visited == 2 * 200, "progress can be reported"
    assert list(again.steps()).count(()) >= 2 * (200 // 50)


async def test_other_calls_run_during_an_import_without_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ticks, seen = 0, []

    async def tick() -> None:
        nonlocal ticks
        while True:
            await trio.lowlevel.checkpoint()
            ticks += 1

    plan = Plan(lambda _: seen.append(ticks))
    monkeypatch.setattr(importing, "plan_import", lambda *_, **__: plan)
    async with offline_context(tmp_path / "a") as context, trio.open_nursery() as nursery:
        nursery.start_soon(tick)
        await import_beads(context, b"")
        nursery.cancel_scope.cancel()
    assert len(seen) == 10
    assert seen[-1] - seen[0] >= 8


async def test_import_stops_when_the_state_is_reloaded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The replica that the plan reads may show writes that a failed commit has rolled back."""
    async with offline_context(tmp_path / "a") as context:
        driver = context.node._parts.driver

        def at_step(number: int) -> None:
            if number == 3:
                driver.engine = driver._load(context.node.now())
            assert number < 4

        monkeypatch.setattr(importing, "plan_import", lambda *_, **__: Plan(at_step))
        with pytest.raises(Unavailable, match="reloaded its state"):
            await import_beads(context, b"")
