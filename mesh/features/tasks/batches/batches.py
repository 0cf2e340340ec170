"""Finding and cancelling the tasks of a batch. `mesh.worknode.batches` has their stored form."""

from __future__ import annotations

from contextlib import suppress
from typing import Final, TypedDict

from capability.ids import WorknodeId
from mesh.core.errors import Conflict, Denied, NotFound, Precondition, UsageError
from mesh.features.agents.claim_views import writer_for
from mesh.features.index.items import State
from mesh.features.index.service import current_index
from mesh.features.index.subtrees import Where, scan
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.batches import batch_of, cancellation_write, cancelled_batches, stored_key
from mesh.worknode.names import short_id, title_of
from mesh.worknode.stage import END_STAGES, Stage
from mesh.worknode.task_state import is_status_change
from mesh.worknode.view import WorknodeSummary

_REASON: Final = "its batch was cancelled"
#: Cancellations in one entry.
_CHUNK_TASKS: Final = 100
_NAMED_MAX: Final = 5


class Cancellation(TypedDict):
    """A batch, and how many of its tasks were still open."""

    key: str
    cancelled: int


class CancelledBatch(WorknodeSummary):
    """The parent of a batch's tasks."""

    batch: Cancellation


async def find(context: Context, root: WorknodeId, key: str) -> tuple[WorknodeId, list[WorknodeId]]:
    """Return the parent and the unfinished tasks of the one batch with this key below *root*."""
    replica = context.node.replica
    by_parent = dict[WorknodeId, list[WorknodeId]]()

    def take(parent: WorknodeId, task: WorknodeId, state: int) -> None:
        tasks = by_parent.setdefault(parent, [])
        if state < State.DONE:
            tasks.append(task)

    index = await current_index(context.node)
    await scan(index, root, "parent, id, state", Where("batch = ?", (stored_key(key),)), take)
    if not by_parent:
        raise NotFound(
            f"there is no batch with the key {key!r:.60}", hint="`mesh report` lists the batches"
        )
    if len(by_parent) > 1:
        named = [f"{short_id(replica, it)} ({title_of(replica, it)})" for it in by_parent]
        raise UsageError(
            f"{len(named)} items have a batch with the key {key!r:.60}",
            hint=f"name its parent too: {', '.join(named[:_NAMED_MAX])}",
        )
    return by_parent.popitem()


async def cancel(
    context: Context, root: WorknodeId, key: str, reason: str | None
) -> CancelledBatch:
    node = context.node
    slices = TimeSlices(context.node)
    count = 0
    parent, _ = await find(context, root, key)
    if stored_key(key) not in cancelled_batches(node.replica.store, parent):
        await context.submit([cancellation_write(parent, key)])
    # This node now refuses to add tasks to the batch, so a second search misses none of its own.
    _, tasks = await find(context, parent, key)
    for first in range(0, len(tasks), _CHUNK_TASKS):
        async with node.one_entry():
            for task in tasks[first : first + _CHUNK_TASKS]:
                count += await _cancel(context, task, reason or _REASON)
        await slices.next()
    await node.settled()
    return {**context.response(parent), "batch": {"key": key, "cancelled": count}}


async def _cancel(context: Context, task: WorknodeId, reason: str) -> bool:
    stage = context.node.tasks.stage(task, context.node.now().wall_ms)
    if stage is None or (stage in END_STAGES.values() and stage is not Stage.FAILED):
        return False
    # The task may end before the cancellation is applied.
    with suppress(Conflict, Precondition):
        await context.submit(writer_for(context, task).cancelled(reason))
        return True
    return False


async def cancel_if_late(context: Context, task: WorknodeId, parent: WorknodeId) -> None:
    """Cancel an open task that another machine has added to a cancelled batch meanwhile."""
    replica = context.node.replica
    if not (keys := cancelled_batches(replica.store, parent)):
        return
    batch = batch_of(replica, task)
    # A person may have reopened this task after the batch was cancelled; it must then stay open.
    is_untouched = not any(map(is_status_change, replica.store.worknodes[task].steps))
    if batch is not None and batch.key in keys and is_untouched:
        with suppress(Denied):
            await _cancel(context, task, _REASON)
