"""Handover of exclusive tasks to new voters, authorized by a majority of the previous ones."""

from __future__ import annotations

from capability.errors import FormError
from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_WORK
from capability.succession import SUCCESSIONS_MAX, Succession
from mesh.core.errors import Conflict, Unavailable
from mesh.core.inputs import PassOn
from mesh.core.writes import AddToSet
from mesh.features.voting.stuck import open_exclusive_tasks
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.record import SUCCESSIONS
from mesh.worknode.voters import named


async def publish(context: Context, task: WorknodeId, found: bytes) -> bool:
    """Publish the handover of *task* to new voters, if *found* certifies one."""
    try:
        Succession.decode(found)
    except FormError:
        return False
    await context.submit([AddToSet(task, NS_WORK, SUCCESSIONS[1], found)])
    return True


async def pass_on(context: Context, place: WorknodeId) -> int:
    """
    Hand the open exclusive tasks in the subtree *place* over to its current voters.

    Returns:
        The number of tasks that keep their voters, because they are claimed or those have no
            majority.
    """
    silent: set[tuple[NodeKey, ...]] = set()
    turns, stay = TimeSlices(context.node), 0
    for task in await open_exclusive_tasks(context.node, place):
        await turns.next()
        stay += not await _pass_on(context, task, silent)
    return stay


async def _pass_on(context: Context, task: WorknodeId, silent: set[tuple[NodeKey, ...]]) -> bool:
    store = context.node.replica.store
    record, (_, keys) = store.worknodes.get(task), named(store, task)
    assert record is not None, "it is open"
    seat = record.seats[-1]
    if not keys or seat.keys == keys:
        return True
    if not seat.keys or seat.keys in silent or len(record.seats) > SUCCESSIONS_MAX:
        return False
    try:
        found = await context.node.request(
            lambda number: PassOn(number, seat.keys, seat.lot, task, keys)
        )
    except Conflict:
        return False
    except Unavailable:
        # Skip this group's other tasks, each of which would wait for the same timeout.
        silent.add(seat.keys)
        return False
    assert isinstance(found, bytes), "what the voters have signed"
    return await publish(context, task, found)
