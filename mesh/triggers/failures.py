"""
When the trigger of a handler's `on_failure` fires: whether a task has ended without a result.

Such a trigger evaluates no condition, since each change of each of an app's tasks would cost a view
of that task. `mesh.worknode.declared` has the rounds by which it fires once for each failure.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import StrEnum, auto
from typing import NamedTuple

from capability.ids import WorknodeId
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.worknode import stops
from mesh.worknode.backlog import Backlog
from mesh.worknode.stage import Stage
from mesh.worknode.task_state import ENDED


class FailureCause(StrEnum):
    """The ways in which a task ends without a result."""

    FAILED = auto()
    EXPIRED = auto()
    CANCELLED = auto()


class Ending(NamedTuple):
    """How and when a task has ended without a result, perhaps by a cancelled *swarm* above it."""

    cause: FailureCause
    at_ms: int
    swarm: WorknodeId | None = None


def ending_of(backlog: Backlog, task: WorknodeId, now_ms: int) -> Ending | None:
    """Return None if the task is done, or may still get a result without a person."""
    stage = backlog.stage(task, now_ms)
    part = backlog.current(task)
    row = backlog.row(part)
    if row is None or stage in {None, Stage.DONE, Stage.RUNNING}:
        return None
    steps = backlog.store.worknodes[part].steps
    changed_ms = max(row.since_ms, row.ended_ms, *(milliseconds(step.hlc) for step in steps))
    if stage is Stage.CANCELLED:
        return Ending(FailureCause.CANCELLED, changed_ms)
    if stage is Stage.FAILED and row.status in ENDED:
        return Ending(FailureCause(row.status), changed_ms)
    if stage is Stage.FAILED:
        return Ending(FailureCause.EXPIRED, max(changed_ms, backlog.expires_ms(part) or 0))
    stop = backlog.barrier(task, stops.RUN, stops.CancelledSwarm)
    if stop is None or (swarm := backlog.row(stop.item)) is None:
        return None
    return Ending(FailureCause.CANCELLED, max(changed_ms, swarm.ended_ms), stop.item)


@define(eq=False)
class EndingSwarms:
    """Finds the open tasks that a change of their swarm may end, without a write to them."""

    #: By swarm: whether it is cancelled, and its tasks' lifetime. A swarm with neither has no
    #: entry.
    _known: dict[WorknodeId, tuple[bool, int | None]] = field(factory=dict)

    def affected(self, backlog: Backlog, changed: WorknodeId) -> Iterator[WorknodeId]:
        backlog.refresh()
        row = backlog.indexed_row(changed)
        if row is None or row.swarm_title is None:
            return
        facts = stops.CancelledSwarm() in row.stops, row.task_lifetime_s
        if self._known.pop(changed, (False, None)) != facts:
            yield from backlog.open_below(changed)
        if facts != (False, None):
            self._known[changed] = facts
