"""The question to a task's arbiter (`mesh.swarm.arbiters`) that precedes a claim."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

import trio

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field, frozen
from mesh.core.errors import Conflict, MeshError
from mesh.core.inputs import Consult, RateCount, Withdraw
from mesh.features.policy.starts import Rate, Starts, rates_on
from mesh.features.tasks.claiming.hard_budgets import is_free
from mesh.features.tasks.claiming.rates import Turns
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.swarm.arbiter_messages import COUNTS_MAX
from mesh.swarm.arbiters import Advice
from mesh.swarm.clearances import Verdict

#: A task that another node is taking is passed over for this long. By then its claim has arrived.
_TAKEN_S: Final = 1.0
#: How long the return of an unused clearance waits for room in the node's inbox. If there is no
#: room by then, the clearance is left to lapse.
_WITHDRAW_S_MAX: Final = 1.0


@define(eq=False)
class TakenElsewhere:
    """The tasks that an arbiter has given to other nodes, each until a time on trio's clock."""

    _until_s: dict[WorknodeId, float] = field(factory=dict)

    def add(self, task: WorknodeId) -> None:
        self._until_s = {other: end_s for other, end_s in self._until_s.items() if other in self}
        self._until_s[task] = trio.current_time() + _TAKEN_S

    def __contains__(self, task: WorknodeId) -> bool:
        return task in self._until_s and trio.current_time() < self._until_s[task]


@frozen
class Clearance:
    """Whether this node has waited for an arbiter, and which nodes will not claim the task."""

    was_awaited: bool
    barred: tuple[NodeKey, ...] = ()


@asynccontextmanager
async def cleared(context: Context, task: WorknodeId) -> AsyncIterator[Clearance]:
    """
    Ask the arbiter of *task*, if the task has a rate or another asker has no link to this node.

    The body of the `async with` writes the claim. If it writes none, the clearance is withdrawn.

    Raises:
        Conflict: The arbiter has said no.
    """
    node = context.node
    has_others = bool(node.beats.links and node.arbiters.askers.live)
    rates = rates_on(node.replica.store, task)[:COUNTS_MAX] if has_others else []
    if rates and is_free(context, task):
        rates = []
    must_ask = bool(rates) or (has_others and node.arbiters.has_unlinked_asker())
    if not must_ask:
        yield Clearance(was_awaited=False)
        return
    attempt = node.replica.store.task_state(task).highest_attempt + 1
    advice = await _consult(node, task, attempt, rates)
    if advice is None or advice.arbiter is None:
        yield Clearance(was_awaited=True)
        return
    try:
        # Below a limit or a lock, other nodes' claims on other tasks count too. So bar
        # no node, and let the confirmation wait for all of them before the limit is checked.
        has_rivals = node.tasks.is_limited(task) or node.tasks.has_lock(task)
        yield Clearance(was_awaited=True, barred=() if has_rivals else advice.barred)
    finally:
        if node.replica.store.task_state(task).highest_attempt < attempt:
            with trio.move_on_after(_WITHDRAW_S_MAX, shield=True):
                await node.notify(Withdraw(advice.arbiter, task))


async def _consult(node: Node, task: WorknodeId, attempt: int, rates: list[Rate]) -> Advice | None:
    """Return the arbiter's yes; None if none has answered."""
    counts = tuple(_count(node, rate) for rate in rates)
    advice = None
    # A node that is too busy to ask claims as if nobody had answered.
    with suppress(MeshError):
        advice = await node.request(lambda number: Consult(number, task, attempt, counts))
    await node.settled()
    if not isinstance(advice, Advice):
        return None
    ruling = advice.ruling
    if ruling.verdict is Verdict.FULL and ruling.rate < len(rates):
        node.services.get(Turns).wait(rates[ruling.rate], ruling.retry_ms / 1000)
        raise Conflict("other machines are ahead of this one in the task's rate")
    if ruling.verdict is Verdict.TAKEN:
        node.services.get(TakenElsewhere).add(task)
        raise Conflict("another machine is claiming the task")
    return advice if ruling.verdict is Verdict.YES else None


def _count(node: Node, rate: Rate) -> RateCount:
    return RateCount(rate.subtree, rate.starts, 1_000 * rate.period_s, Starts.of(node).count(rate))
