"""The question to a task's arbiter (`mesh.swarm.arbiters`) that precedes a claim."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import filterfalse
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
    """The tasks that no arbiter has refused, and the nodes that will claim none of them."""

    tasks: Sequence[WorknodeId]
    barred: tuple[NodeKey, ...] = ()


@asynccontextmanager
async def cleared(
    context: Context,
    tasks: Sequence[WorknodeId],
    may_begin: Callable[[WorknodeId], bool],
    referred: Collection[WorknodeId] = (),
) -> AsyncIterator[Clearance]:
    """
    Ask the arbiter of each task that has a rate, or of all if an asker has no link to this node.

    A task that may not begin is left out without a question. The body of the `async with` writes
    the claims. The clearance of any task that it does not claim is withdrawn. For the *referred*
    tasks, a full reader has asked already.
    """
    node = context.node
    if not (node.beats.links and node.arbiters.askers.live):
        yield Clearance(tasks)
        return
    questions = _Questions(node, dict.fromkeys(tasks, frozenset()))
    asks_for_all = node.arbiters.has_unlinked_asker()
    rates = {task: _counted_rates(context, task) for task in tasks}
    asked = [task for task in tasks if (asks_for_all or rates[task]) and task not in referred]
    for task in filterfalse(may_begin, asked):
        del questions.barred[task]
    try:
        if asked and _decides_in_window(node, asked, rates):
            for task in filter(questions.barred.__contains__, asked):
                questions.ask_in_window(task)
        elif asked:
            async with trio.open_nursery() as nursery:
                for task in filter(questions.barred.__contains__, asked):
                    nursery.start_soon(questions.ask, task, rates[task])
            await node.settled()
        yield questions.clearance()
    finally:
        await questions.withdraw_unused()


def _decides_in_window(
    node: Node, tasks: Sequence[WorknodeId], rates: Mapping[WorknodeId, list[Rate]]
) -> bool:
    """Whether the claims can join the caller's open entry, since no other node need be asked."""
    if not (node.is_in_window and node.is_holding):
        return False
    now = node.now()
    return all(not rates[task] and node.arbiters.is_own(task, now) for task in tasks)


def _counted_rates(context: Context, task: WorknodeId) -> list[Rate]:
    rates = rates_on(context.node.replica.store, task)[:COUNTS_MAX]
    return [] if rates and is_free(context, task) else rates


@define(eq=False)
class _Questions:
    """The questions that precede the claim of one list of tasks."""

    node: Node
    #: For each task that is not refused: the nodes that will not claim it.
    barred: dict[WorknodeId, frozenset[NodeKey]]
    #: Each yes, with its attempt and its arbiter.
    _given: list[tuple[WorknodeId, int, NodeKey]] = field(factory=list)

    async def ask(self, task: WorknodeId, rates: list[Rate]) -> None:
        node = self.node
        attempt = node.replica.store.task_state(task).highest_attempt + 1
        counts = tuple(_count(node, rate) for rate in rates)
        answer = None
        # A node that is too busy to ask claims as if nobody had answered.
        with suppress(MeshError):
            answer = await node.request(partial(Consult, task=task, attempt=attempt, counts=counts))
        await node.settled()
        self._note(task, attempt, rates, answer)

    def ask_in_window(self, task: WorknodeId) -> None:
        attempt = self.node.replica.store.task_state(task).highest_attempt + 1
        question = partial(Consult, task=task, attempt=attempt, counts=())
        self._note(task, attempt, [], self.node.consult_in_window(question))

    def _note(self, task: WorknodeId, attempt: int, rates: list[Rate], answer: object) -> None:
        node = self.node
        try:
            advice = _yes_in(node, task, rates, answer)
        except Conflict:
            del self.barred[task]
            return
        if advice is not None and advice.arbiter is not None:
            self._given.append((task, attempt, advice.arbiter))
            # Below a limit or a lock, other nodes' claims on other tasks count too. So bar no node,
            # and let the confirmation wait for all of them before the limit is checked.
            if not (node.tasks.slots.is_limited(task) or node.tasks.locks.has_lock(task)):
                self.barred[task] = frozenset(advice.barred)

    def clearance(self) -> Clearance:
        from_all = frozenset.intersection(*self.barred.values()) if self.barred else ()
        return Clearance(list(self.barred), tuple(sorted(from_all)))

    async def withdraw_unused(self) -> None:
        with trio.move_on_after(_WITHDRAW_S_MAX, shield=True):
            for task, attempt, arbiter in self._given:
                if self.node.replica.store.task_state(task).highest_attempt < attempt:
                    await self.node.notify(Withdraw(arbiter, task))


def _yes_in(node: Node, task: WorknodeId, rates: list[Rate], advice: object) -> Advice | None:
    """Return the arbiter's yes; None if none has answered. Raises Conflict for a no."""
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
