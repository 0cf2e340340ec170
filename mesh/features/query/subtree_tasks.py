"""The backlog's rows of the open tasks in a subtree, for queries that look at each of them."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.backlog.task import Row


def open_tasks_within(backlog: Backlog, root: WorknodeId) -> list[WorknodeId]:
    """Return the unfinished tasks at and below *root*, without parts, the most urgent first."""
    if root == backlog.store.root:
        return backlog.open(with_parts=False)
    if not backlog.store.is_in_tree(root):
        return []
    tasks = list(backlog.links.open_below(root))
    if (own := backlog.row(root)) and own.is_task and own.is_open and own.part is None:
        tasks.append(root)
    return sorted(tasks, key=backlog.order.urgency)


async def open_tasks_under(context: Context, root: WorknodeId) -> dict[WorknodeId, Row]:
    """Return the unfinished tasks below *root*. Cost: O(those tasks)."""
    node = context.node
    await refresh_backlog(node, TimeSlices(node))
    backlog = node.tasks
    rows = ((task, backlog.row(task)) for task in open_tasks_within(backlog, root))
    return {task: row for task, row in rows if row is not None and task != root}
