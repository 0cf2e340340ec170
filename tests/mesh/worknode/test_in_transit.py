"""A task with updates still in transit is briefly withheld from offers."""

from __future__ import annotations

import pytest

from crdt.cells import RegisterCell
from crdt.hlc import COUNTER_BITS
from mesh.worknode.task import IN_TRANSIT_MS, _in_transit_ms
from mesh.worknode.task_state import TaskState

AT_MS = 1_000_000


def until_ms(stored: str | None, *, status: str = "pending", attempt: int = 2) -> int:
    """Return the deferral of a task that is free here, but whose status register is *stored*."""
    state = TaskState(lambda _: (b"", 0, b""), status=status, highest_attempt=attempt)
    cell = RegisterCell(hlc=AT_MS << COUNTER_BITS, dot=1, value=stored)
    return _in_transit_ms(cell, state)


@pytest.mark.parametrize("stored", ["completed", "claimed", "cancelled"])
def test_release_citing_missing_entries_defers_the_task(stored: str) -> None:
    assert until_ms(stored) == AT_MS + IN_TRANSIT_MS


def test_released_task_is_available_immediately() -> None:
    assert until_ms("pending") == 0
    assert until_ms(None) == 0


def test_unclaimed_and_finished_tasks_are_not_deferred() -> None:
    assert until_ms("completed", attempt=0) == 0
    assert until_ms("completed", status="completed") == 0
