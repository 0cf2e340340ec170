"""The backlog's rows of all tasks in a subtree, for queries that look at each of them."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.operations.context import Context
from mesh.operations.timeslice import READ_AT_ONCE, TimeSlices
from mesh.worknode.resolve import resolve
from mesh.worknode.task import Row


def subtree_root(context: Context, name: str | None) -> WorknodeId:
    """Resolve an `under` argument, which defaults to the root of the mesh."""
    replica = context.node.replica
    return resolve(replica, name) if name else replica.store.root


async def tasks_under(context: Context, root: WorknodeId) -> dict[WorknodeId, Row]:
    """Return the tasks below *root*. Cost: under a microsecond for each Worknode of the mesh."""
    node, turns = context.node, TimeSlices(context.node)
    while not node.tasks.look_back(READ_AT_ONCE):
        await turns.next()
        await node.settled()
    rows = node.tasks.rows
    is_inside: dict[WorknodeId | None, bool] = {None: False, root: True}

    def decide(parent: WorknodeId | None) -> bool:
        path = []
        while parent not in is_inside:
            path.append(parent)
            row = None if parent is None else rows.get(parent)
            parent = None if row is None else row.parent
        is_inside.update(dict.fromkeys(path, is_inside[parent]))
        return is_inside[parent]

    return {
        task: row
        for task, row in rows.items()
        if row.is_task and (is_inside.get(row.parent) or decide(row.parent))
    }
