"""Open escalations, looked up by the task that they are about."""

from __future__ import annotations

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_WORK
from crdt.cells import SET
from mesh.features.index.service import ready_index
from mesh.features.index.subtrees import of_kind
from mesh.operations.context import Context
from mesh.triggers.effects import ESCALATES
from mesh.triggers.escalations import KIND
from mesh.worknode.names import is_archived
from mesh.worknode.reading import Readable, read_fields
from mesh.worknode.text import node_value
from mesh.worknode.view import kind_of


async def open_escalations(context: Context, task_id: WorknodeId) -> list[WorknodeId]:
    """Return the unresolved alerts that ask a person to look at this task. Cost: O(alerts)."""
    store = context.node.replica.store
    if index := await ready_index(context.node):
        candidates = of_kind(index, KIND)
    else:
        candidates = [node for node in store.unfinished() if kind_of(store, node) == KIND]
    replica, about = context.node.replica, node_value(task_id)
    return sorted(
        alert
        for alert in candidates
        if about in read_fields(replica, alert).members(NS_PLAIN, "related", SET)
        and is_open_escalation(replica, alert)
    )


def is_open_escalation(replica: Readable, alert: WorknodeId) -> bool:
    """Whether *alert* asks for a person's attention and is neither resolved nor archived."""
    reader = read_fields(replica, alert)
    return (
        reader.register(NS_PLAIN, ESCALATES) is True
        and reader.register(NS_WORK, "status") != "over"
        and not is_archived(replica.store, alert)
    )
