"""
Incidents: work that is on its target and should not be.

No state ends one, so it counts as handled when someone comments on the task, or after a few days.
"""

from __future__ import annotations

from functools import cache
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_COMMENT
from crdt.classes import define, field
from mesh.features.index.items import State
from mesh.features.index.service import index_for, index_of
from mesh.features.landing.corrections import missed_corrections
from mesh.features.landing.left_out import left_out_of
from mesh.features.reporting.outcomes import Flag, outcome_of
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.replica.replica import Replica
from mesh.worknode.cancellation import overridden_decisions
from mesh.worknode.gates import lineage
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.names import is_archived
from mesh.worknode.reading import log
from mesh.worknode.store import Store
from mesh.worknode.task_messages import task_messages
from mesh.worknode.task_state import CANCELLED

#: From a Friday evening to the Monday evening after it.
INCIDENT_MS: Final = 3 * 86_400_000
#: The latest completed tasks that are looked at.
LOOKED_AT_MAX: Final = 2_000
_CODES: Final = frozenset(
    {
        "despite_cancellation",
        "despite_rejection",
        "despite_reopening",
        "check_failed",
        "tests_unreviewed",
        "instructions_changed",
        "left_out",
    }
)
_RECENT: Final = f"""
    SELECT id, parent FROM item
    WHERE state > {State.OTHER} AND ended_ms >= ? AND state = {State.DONE}
    ORDER BY ended_ms DESC LIMIT {LOOKED_AT_MAX}
"""  # noqa: S608 - constants only


@define(eq=False)
class _Known:
    """The flags of recent tasks, by task, its messages, and whether an ancestor is cancelled."""

    flags: dict[tuple[WorknodeId, int, bool], list[Flag]] = field(factory=dict)
    _store: Store | None = None
    _changed: set[WorknodeId] = field(factory=set)

    def forget_changed(self, store: Store) -> None:
        """A write from across a partition may be older than the task's last change."""
        if self._store is not store:
            self._store, self._changed, self.flags = store, store.follow(), {}
        self.flags = {key: it for key, it in self.flags.items() if key[0] not in self._changed}
        self._changed.clear()


async def incidents(context: Context) -> list[tuple[WorknodeId, Flag]]:
    """Return the incidents that are not handled, the latest first. Cost: O(recent tasks)."""
    node = context.node
    # The monitor of an embedded node is no reason to build an index.
    index = await index_for(context) if context.operation or index_of(node).exists else None
    known, slices = node.services.get(_Known), TimeSlices(node)

    @cache
    def is_cancelled(parent: WorknodeId) -> bool:
        rows = map(node.tasks.row, lineage(node.replica.store, parent))
        return any(row is not None and row.status == CANCELLED for row in rows)

    @cache
    def message_count(item: WorknodeId) -> int:
        return len(task_messages(node.replica.store, item))

    if index is not None:
        known.forget_changed(node.replica.store)
        flags = {}
        for task, parent in index.rows(_RECENT, node.now().wall_ms - INCIDENT_MS):
            messages = sum(map(message_count, (task, *lineage(node.replica.store, parent))))
            key = task, messages, is_cancelled(parent)
            flags[key] = known.flags[key] if key in known.flags else _flags(node.replica, task)
            await slices.next()
            await node.settled()
        known.flags = flags
    return [
        (task, flag)
        for (task, *_), found in known.flags.items()
        for flag in found
        if not is_archived(node.replica.store, task)
    ]


def _flags(replica: Replica, task: WorknodeId) -> list[Flag]:
    history = history_of(replica.store, task)
    # Across a partition, what the work has missed may be later than its end.
    missed = [it.hlc for it in missed_corrections(replica, task)]
    missed += [it.hlc for it in overridden_decisions(replica.store, task).values()]
    missed += [hlc for hlc, _ in left_out_of(replica, task)]
    if history.completion is None or not (missed or history.landing):
        return []
    comments = log(replica, task, NS_COMMENT, "comments")
    if comments and comments[-1][0] > max((history.completion.hlc, *missed)):
        return []
    return [flag for flag in outcome_of(replica, task)["flags"] if flag["code"] in _CODES]
