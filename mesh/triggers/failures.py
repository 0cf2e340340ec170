"""
Which tasks the trigger of a handler's `on_failure` must look at, besides those that have changed.

Such a trigger evaluates no condition, since each change of each of an app's tasks would cost a view
of that task. `mesh.worknode.items.declared` has the rounds by which it fires once for each failure.
"""

from __future__ import annotations

from collections.abc import Iterator

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.decisions import stops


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
            yield from backlog.links.open_below(changed)
        if facts != (False, None):
            self._known[changed] = facts
