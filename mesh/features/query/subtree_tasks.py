"""The backlog's rows of the open tasks in a subtree, for queries that look at each of them."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.features.index.subtrees import inside
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.worknode.task import Row


async def open_tasks_under(context: Context, root: WorknodeId) -> dict[WorknodeId, Row]:
    """Return the unfinished tasks below *root*. Cost: O(open tasks)."""
    node = context.node
    await refresh_backlog(node, TimeSlices(node))
    is_inside = inside(node.replica.store, root)
    backlog = node.tasks
    rows = ((task, backlog.row(task)) for task in backlog.open(with_parts=False))
    return {task: row for task, row in rows if row is not None and is_inside(row.parent)}
