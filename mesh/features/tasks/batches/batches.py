"""
Finding and cancelling the tasks of a batch.

`mesh.worknode.swarms.batches` has their stored form.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from itertools import compress
from typing import Final, TypedDict

from attrs import evolve

from capability.ids import WorknodeId
from crdt.classes import frozen
from mesh.core.errors import Conflict, Denied, NotFound, Precondition, UsageError
from mesh.features.agents.claim_views import writer_for
from mesh.features.index.items import FINISHED_STAGES, State
from mesh.features.index.service import current_index
from mesh.features.index.subtrees import Where, scan
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, query_slices, refresh_backlog
from mesh.replica.replica import Replica
from mesh.worknode.items.view import WorknodeSummary
from mesh.worknode.lifecycle.stage import END_STAGES, Stage
from mesh.worknode.lookup.names import short_id, title_of
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import is_status_change
from mesh.worknode.swarms.batches import (
    batch_of,
    by_input_size,
    cancellation_write,
    cancelled_batches,
    left_out,
    stored_key,
)

_REASON: Final = "its batch was cancelled"
#: The tasks that are changed in one entry.
CHUNK_TASKS: Final = 100
_NAMED_MAX: Final = 5


class Cancellation(TypedDict):
    """A batch, and how many of its tasks were still open."""

    key: str
    cancelled: int


class CancelledBatch(WorknodeSummary):
    """The parent of a batch's tasks."""

    batch: Cancellation


@frozen
class Contents:
    """
    The tasks of a batch, in the order of their creation.

    Attributes:
        states: The `State` of each task, as the index had it.
        size: The number of inputs of the latest `map`; None if that is unknown.
    """

    parent: WorknodeId
    key: str
    tasks: list[WorknodeId]
    states: bytearray
    size: int | None

    def unfinished(self) -> list[WorknodeId]:
        pairs = zip(self.tasks, self.states, strict=True)
        return [task for task, state in pairs if state < State.DONE]

    async def stages(self, context: Context) -> list[tuple[WorknodeId, Stage | None]]:
        """Return each task with its stage. Finished tasks are not read from the store."""
        node = context.node
        slices = query_slices(node)
        await refresh_backlog(node, slices)
        now_ms = node.now().wall_ms
        # Asking for the stage of each ready task would take thirty times as long.
        ready = set(node.tasks.search.ready(now_ms))
        found = []
        for task, state in zip(self.tasks, self.states, strict=True):
            stage = Stage.READY if task in ready else FINISHED_STAGES.get(state)
            if stage is None:
                stage = node.tasks.stage(task, now_ms)
                await slices.next()
            found.append((task, stage))
        await node.settled()
        return found

    def of_latest_run(self, store: Store) -> Contents:
        """Return the batch without the tasks whose inputs its latest `map` no longer had."""
        gone = left_out(store, self.parent, self.key, self.tasks)
        is_kept = [task not in gone for task in self.tasks]
        tasks = list(compress(self.tasks, is_kept))
        return evolve(self, tasks=tasks, states=bytearray(compress(self.states, is_kept)))

    def warn_of_earlier_inputs(self, context: Context) -> None:
        """Warn if the latest `map` has not recorded which tasks it has left out."""
        if self.size is not None and len(self.tasks) > self.size:
            context.warn(
                f"this covers {len(self.tasks):,} tasks, although the batch's latest run had "
                f"{self.size:,} inputs; to leave out the others, let that map run to its end"
            )


async def rows_by_parent(
    context: Context, root: WorknodeId, key: str
) -> dict[WorknodeId, list[tuple[bytes, WorknodeId, int]]]:
    """Return the place, id and state of each task with this key. Cost: O(items), from the index."""
    by_parent = defaultdict[WorknodeId, list[tuple[bytes, WorknodeId, int]]](list)

    def take(parent: WorknodeId, place: bytes, task: WorknodeId, state: int) -> None:
        by_parent[parent].append((place, task, state))

    index = await current_index(context.node)
    await scan(
        index, root, "parent, place, id, state", Where("batch = ?", (stored_key(key),)), take
    )
    return by_parent


async def find(context: Context, root: WorknodeId, key: str) -> Contents:
    """Read every task that the one batch with this key below *root* has had."""
    by_parent = await rows_by_parent(context, root, key)
    parent = _only_parent(context, by_parent, key)
    rows = sorted(by_parent[parent])
    tasks = [task for _, task, _ in rows]
    size = latest_size(context.node.replica, parent, key, tasks[-1])
    return Contents(parent, key, tasks, bytearray(state for *_, state in rows), size)


async def find_latest_run(context: Context, root: WorknodeId, key: str) -> Contents:
    batch = await find(context, root, key)
    return batch.of_latest_run(context.node.replica.store)


def _only_parent(context: Context, parents: Collection[WorknodeId], key: str) -> WorknodeId:
    replica = context.node.replica
    if not parents:
        raise NotFound(
            f"there is no batch with the key {key!r:.60}", hint="`mesh report` lists the batches"
        )
    if len(parents) > 1:
        named = [f"{short_id(replica, it)} ({title_of(replica, it)})" for it in parents]
        raise UsageError(
            f"{len(named)} items have a batch with the key {key!r:.60}",
            hint=f"name its parent too: {', '.join(named[:_NAMED_MAX])}",
        )
    return next(iter(parents))


def latest_size(replica: Replica, parent: WorknodeId, key: str, latest: WorknodeId) -> int | None:
    """Return the number of inputs of a batch's latest `map`; *latest* is its newest task."""
    if (size := by_input_size(replica.store, parent, key)) is not None:
        return size
    stated = batch_of(replica, latest)
    return None if stated is None else stated.size


async def cancel(
    context: Context, root: WorknodeId, key: str, reason: str | None
) -> CancelledBatch:
    node = context.node
    slices = TimeSlices(context.node)
    count = 0
    parent = (await find(context, root, key)).parent
    if stored_key(key) not in cancelled_batches(node.replica.store, parent):
        await context.submit([cancellation_write(parent, key)])
    # This node now refuses to add tasks to the batch, so a second search misses none of its own.
    tasks = (await find(context, parent, key)).unfinished()
    for first in range(0, len(tasks), CHUNK_TASKS):
        async with node.one_entry():
            for task in tasks[first : first + CHUNK_TASKS]:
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
