"""Exclusive tasks whose voters leave: others decide about them, as the ones before have signed."""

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
from mesh.operations.timeslice import Turns
from mesh.worknode.record import SUCCESSIONS
from mesh.worknode.voters import named


async def publish(context: Context, task: WorknodeId, found: bytes) -> bool:
    """Let all know that others decide about *task* now, if *found* says so."""
    try:
        Succession.decode(found)
    except FormError:
        return False
    await context.submit([AddToSet(task, NS_WORK, SUCCESSIONS[1], found)])
    return True


async def pass_on(context: Context, place: WorknodeId) -> int:
    """
    Have those who are named now decide about the open exclusive tasks at or below *place*.

    Returns:
        How many stay with their voters: somebody holds them, or too few of those are here.
    """
    silent: set[tuple[NodeKey, ...]] = set()
    turns, stay = Turns(context.node), 0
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
        # Each further task of theirs would take as long to wait for in vain.
        silent.add(seat.keys)
        return False
    assert isinstance(found, bytes), "what the voters have signed"
    return await publish(context, task, found)
