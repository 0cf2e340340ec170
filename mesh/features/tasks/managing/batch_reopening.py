"""`mesh reopen --batch`: running the done and failed tasks of a batch again."""

from __future__ import annotations

from typing import Final, TypedDict

from capability.ids import WorknodeId
from mesh.core.progress import report_progress
from mesh.features.tasks.batches import batches
from mesh.features.tasks.managing.shortcuts import reopen_writes
from mesh.features.tasks.steering.step_questions import withdraw_other_lines
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.items.view import WorknodeSummary
from mesh.worknode.lifecycle.stage import Stage

_ENDED: Final = frozenset({Stage.DONE, Stage.FAILED})


class Reopening(TypedDict):
    """A batch, and how many of its tasks run again."""

    key: str
    reopened: int


class ReopenedBatch(WorknodeSummary):
    """The parent of a batch's tasks."""

    batch: Reopening


async def reopen_batch(
    context: Context, root: WorknodeId, key: str, reason: str | None
) -> ReopenedBatch:
    node = context.node
    slices = TimeSlices(node)
    batch = await batches.find_latest_run(context, root, key)
    batch.warn_of_earlier_inputs(context)
    # Choose the tasks first. One that a worker finishes meanwhile has had its run.
    tasks = [it for it, stage in await batch.stages(context) if stage in _ENDED]
    count = 0
    for first in range(0, len(tasks), batches.CHUNK_TASKS):
        async with node.one_entry():
            for task in tasks[first : first + batches.CHUNK_TASKS]:
                if node.tasks.stage(task, node.now().wall_ms) in _ENDED:
                    await context.submit(reopen_writes(context, task, reason))
                    await withdraw_other_lines(context, task)
                    count += 1
        report_progress(f"reopened {count:,} of {len(tasks):,} tasks")
        await slices.next()
    await node.settled()
    return {**context.response(batch.parent), "batch": {"key": key, "reopened": count}}
