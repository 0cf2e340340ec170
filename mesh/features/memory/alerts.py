"""Open escalations, looked up by the task that they are about."""

from __future__ import annotations

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_WORK
from crdt.cells import SET
from crdt.classes import define, field
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.triggers.effects import ESCALATES
from mesh.triggers.escalations import KIND
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.names import is_archived
from mesh.worknode.lookup.reading import Readable, read_fields
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.syntax.text import node_value


@define(eq=False)
class _Unresolved:
    """
    An incremental index of the escalations that are not over.

    Every attempt's brief lists its task's escalations. The search index would have to be updated
    and committed for each.
    """

    _feed: ChangeFeed = field(factory=ChangeFeed)
    _alerts: set[WorknodeId] = field(factory=set)

    async def alerts(self, node: Node) -> set[WorknodeId]:
        slices = TimeSlices(node)
        while True:
            await node.settled()
            store = node.replica.store
            if self._feed.attach(store, rarely=True):
                self._alerts = set()
                self._feed.changed.update(store.unfinished())
            if not self._feed.changed:
                self._feed.changed.clear()  # An emptied set keeps its memory until it is cleared.
                return self._alerts
            item = self._feed.changed.pop()
            if kind_of(store, item) == KIND and _is_unresolved(node.replica, item):
                self._alerts.add(item)
            else:
                self._alerts.discard(item)
            await slices.next()


async def open_escalations(context: Context, task_id: WorknodeId) -> list[WorknodeId]:
    """Return the unresolved alerts that ask a person to look at this task. Cost: O(such alerts)."""
    candidates = await context.services.get(_Unresolved).alerts(context.node)
    replica = context.node.replica
    about = node_value(task_id)
    return sorted(
        alert
        for alert in candidates
        if about in read_fields(replica, alert).members(NS_PLAIN, "related", SET)
        and is_open_escalation(replica, alert)
    )


def is_open_escalation(replica: Readable, alert: WorknodeId) -> bool:
    """Whether *alert* asks for a person's attention and is neither resolved nor archived."""
    return _is_unresolved(replica, alert) and not is_archived(replica.store, alert)


def _is_unresolved(replica: Readable, alert: WorknodeId) -> bool:
    reader = read_fields(replica, alert)
    return (
        reader.register(NS_PLAIN, ESCALATES) is True
        and reader.register(NS_WORK, "status") != "over"
    )
