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
from mesh.worknode.state.record import SUCCESSIONS
from mesh.worknode.system.voters import nearest_voters


async def publish(context: Context, task: WorknodeId, certificate: bytes) -> bool:
    """If *certificate* hands a task over to other voters, record it; return whether it does."""
    try:
        Succession.decode(certificate)
    except FormError:
        return False
    await context.submit([AddToSet(task, NS_WORK, SUCCESSIONS[1], certificate)])
    return True


async def hand_over(context: Context, subtree: WorknodeId) -> int:
    """
    Hand a subtree's open exclusive tasks over to its current voters.

    Each task records its voters, and changing that record needs a majority of them. Return the
    number of tasks that keep their previous voters, for example because they are claimed or no
    majority of those voters is reachable.
    """
    unreachable: set[tuple[NodeKey, ...]] = set()
    slices = TimeSlices(context.node)
    remaining = 0
    for task in await open_exclusive_tasks(context.node, subtree):
        await slices.next()
        remaining += not await _hand_over_task(context, task, unreachable)
    return remaining


async def _hand_over_task(
    context: Context, task: WorknodeId, unreachable: set[tuple[NodeKey, ...]]
) -> bool:
    store = context.node.replica.store
    record = store.worknodes.get(task)
    (_, keys) = nearest_voters(store, task)
    assert record is not None, "it is open"
    seat = record.seats[-1]
    if not keys or seat.keys == keys:
        return True
    if not seat.keys or seat.keys in unreachable or len(record.seats) > SUCCESSIONS_MAX:
        return False
    try:
        certificate = await context.node.request(
            lambda number: PassOn(number, seat.keys, seat.lot, task, keys)
        )
    except Conflict:
        return False
    except Unavailable:
        # Skip this group's other tasks, each of which would wait for the same timeout.
        unreachable.add(seat.keys)
        return False
    assert isinstance(certificate, bytes), "what the voters have signed"
    return await publish(context, task, certificate)
