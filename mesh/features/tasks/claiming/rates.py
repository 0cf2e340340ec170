"""
What a rate means for one task: whether it may start, and when its claim may be written.

A rate's *room* is the number of runs that may still start. All nodes see the same room, and each
could fill it before it hears of the others' claims. So they ask one arbiter, which gives them turns
(`mesh.features.tasks.claiming.arbitration`).

The arbiter may not answer. So a node also limits its unconfirmed claims to the room divided by the
number of machines. The other nodes' claims arrive with the confirmation, and the node then divides
the room that is left.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial

import trio

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.features.policy.rates import rate_text
from mesh.features.policy.starts import Rate, Starts, rates_on
from mesh.features.tasks.claiming.hard_budgets import is_free
from mesh.features.tasks.claiming.referrals import Decisions
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.worknode.items.task_families import charged_items
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason


def unwritten_claims(node: Node, subtree: WorknodeId) -> int:
    """Count the claims in *subtree* that this node has allowed, but not yet applied."""
    replica = node.replica
    count = 0
    for task in set(node.tasks.claiming):
        holder = replica.store.task_state(task).holder
        is_applied = holder is not None and replica.author_of(holder.at) == node.node_key
        count += not is_applied and subtree in charged_items(replica.store, task)
    return count


def _room(node: Node, rate: Rate, covered: set[int] | None = None) -> int:
    return rate.starts - Starts.of(node).count(rate, covered) - unwritten_claims(node, rate.subtree)


@define(eq=False)
class Turns:
    """When this node may next ask for a start, for the rates whose arbiter has told it to wait."""

    _at_s: dict[Rate, float] = field(factory=dict)

    def wait(self, rate: Rate, duration_s: float) -> None:
        self._at_s = {other: at_s for other, at_s in self._at_s.items() if self.awaits(other)}
        self._at_s[rate] = trio.current_time() + duration_s

    def awaits(self, rate: Rate) -> bool:
        return rate in self._at_s and trio.current_time() < self._at_s[rate]

    def next_s(self) -> float:
        """Return the time until the next of these waits ends; infinite if there is none."""
        now_s = trio.current_time()
        return min((at_s - now_s for at_s in self._at_s.values() if at_s > now_s), default=math.inf)


def next_room_s(node: Node) -> float:
    """Return the time until a limit that was found full may have room; infinite if none was."""
    room_s = min(Starts.of(node).next_room_s(), node.services.get(Turns).next_s())
    is_restricted = node.replica.entry_store.ledger.links.has_restricted
    return min(room_s, node.services.get(Decisions).next_s()) if is_restricted else room_s


@define(eq=False)
class ReachedRates:
    """The rates that have no room at this moment. Do not keep it across an await."""

    context: Context
    #: Whether a rate also counts as reached while its arbiter has told this node to wait.
    heeds_turns: bool = True
    _rooms: dict[Rate, int] = field(factory=dict)
    _covered: set[int] = field(factory=set)

    def on(self, item: WorknodeId) -> Rate | None:
        """Return the nearest rate without room, on *item* or an ancestor."""
        return next(filter(self._is_reached, rates_on(self.context.node.replica.store, item)), None)

    def _is_reached(self, rate: Rate) -> bool:
        if self.heeds_turns and self.context.node.services.get(Turns).awaits(rate):
            return True
        if rate not in self._rooms:
            self._rooms[rate] = _room(self.context.node, rate, self._covered)
        return self._rooms[rate] <= 0

    def obstacle(self, task: WorknodeId) -> Obstacle | None:
        """Return why *task* waits for a rate. As with budgets, the tasks of `is_free` never do."""
        if (rate := self.on(task)) is None or is_free(self.context, task):
            return None
        if not self.context.can_see(rate.subtree):
            return Obstacle(WaitReason.RATE, "waits for a rate that is set above it")
        why = f"waits for the rate of {rate_text(rate)} that is set on"
        return Obstacle(WaitReason.RATE, why, (rate.subtree,))


@define(eq=False)
class _Unconfirmed:
    """For each of this node's unconfirmed claims, the subtrees of its rates."""

    subtrees: list[WorknodeId] = field(factory=list)
    waiters: trio.lowlevel.ParkingLot = field(factory=trio.lowlevel.ParkingLot)

    def fills_part_of(self, node: Node, rate: Rate) -> bool:
        if not (own := self.subtrees.count(rate.subtree)):
            return False
        machines = len({node.node_key, *node.beats.links.values(), *node.beats.alive(node.now())})
        return own * machines >= own + _room(node, rate)


@asynccontextmanager
async def paced(node: Node, tasks: Sequence[WorknodeId]) -> AsyncIterator[list[WorknodeId]]:
    """
    Wait until this node may have one more unconfirmed claim below the rates of the first task.

    Yield that task, and those of the others that need no such wait. The body of the `async with`
    must check that the rates still have room, and then write and confirm those claims.
    """
    unconfirmed = node.services.get(_Unconfirmed)
    is_filled = partial(unconfirmed.fills_part_of, node)
    while any(map(is_filled, rates_on(node.replica.store, tasks[0]))):
        await unconfirmed.waiters.park()
        await node.settled()
    admitted = []
    subtrees: list[WorknodeId] = []
    try:
        for task in tasks:
            rates = rates_on(node.replica.store, task)
            if not any(map(is_filled, rates)):
                admitted.append(task)
                subtrees += (own := [rate.subtree for rate in rates])
                unconfirmed.subtrees += own
        yield admitted
    finally:
        for subtree in subtrees:
            unconfirmed.subtrees.remove(subtree)
        unconfirmed.waiters.unpark_all()
