"""Raising the limits on generations and descendants; see `mesh.features.policy.runaways`."""

from __future__ import annotations

from collections.abc import Iterable

from capability.ids import WorknodeId
from mesh.core.errors import Denied
from mesh.features.policy.edits import speaks_for_person
from mesh.features.policy.runaways import is_beyond_limit
from mesh.features.tasks.steering.answers import record_answer
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.items import descent
from mesh.worknode.items.descent import GENERATIONS_MAX, Descent
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.stage import Stage


async def raise_reached(context: Context, task: WorknodeId) -> None:
    """If descendants of *task* or of its head wait at a limit, allow as many again."""
    waiting = _waiting(context)
    store = context.node.replica.store
    for head in dict.fromkeys((task, descent.descent_of(store, task).head)):
        if family := {it: own.generation for it, own in waiting.items() if own.head == head}:
            most = descent.generations_max(store, head)
            if (last := max(family.values())) > most:
                most = last - 1 + GENERATIONS_MAX
            await _allow(context, head, most, family)
            return


async def allow_generations(context: Context, item: WorknodeId, most: int) -> None:
    """Set the limit for the heads at and below *item*, and start the tasks that are within it."""
    store = context.node.replica.store
    within = [
        task
        for task, (head, generation) in _waiting(context).items()
        if generation <= most and item in lineage(store, head)
    ]
    await _allow(context, item, most, within)


def _waiting(context: Context) -> dict[WorknodeId, Descent]:
    store = context.node.replica.store
    asking = context.node.tasks.parked(Stage.NEEDS_ANSWER)
    return {it: descent.descent_of(store, it) for it in asking if is_beyond_limit(context, it)}


async def _allow(
    context: Context, item: WorknodeId, generations: int, waiting: Iterable[WorknodeId]
) -> None:
    is_run = context.is_from_run or context.is_below_run()
    if is_run or not speaks_for_person(context, item):
        raise Denied(
            "an agent that works on a task cannot raise the limits on new tasks",
            hint="leave that to a person",
        )
    await context.submit([descent.allowance_write(item, generations)])
    slices = TimeSlices(context.node)
    for task in waiting:
        if is_beyond_limit(context, task):
            await record_answer(context, task, "The limit is raised.")
        await slices.next()
