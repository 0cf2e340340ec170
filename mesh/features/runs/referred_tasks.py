"""
A full reader's decisions on the tasks that restricted members refer to it (`mesh.swarm.referrals`).

It applies the rules of its own claims. After a yes, it counts the task as one that it is claiming
itself, until the member's claim has arrived.
"""

from __future__ import annotations

import math
from contextlib import ExitStack, suppress
from typing import Final, NoReturn

import trio

from capability.ids import NodeKey, WorknodeId
from mesh.core.errors import MeshError
from mesh.core.inputs import AwaitReferral, Decided
from mesh.features.budgets.spending import hard_spending, one_reading, used_outside
from mesh.features.policy.starts import rates_on
from mesh.features.runs.run_stops import is_over_budget
from mesh.features.tasks.claiming.arbitration import cleared
from mesh.features.tasks.claiming.claims import claiming
from mesh.features.tasks.claiming.eligibility import over_budget
from mesh.features.tasks.claiming.hard_budgets import is_free
from mesh.features.tasks.claiming.rates import ReachedRates
from mesh.features.tasks.claiming.reserves import Reserves
from mesh.node.first_sync import is_catching_up
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.operations import provisional
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.operations.token_scope import is_within
from mesh.replica.rights import may_claim, may_read, reads_all
from mesh.swarm.referrals import BUDGETS_MAX, Case, Purpose, Verdict
from mesh.worknode.decisions import stops

#: A yes counts against the limits for this long, unless its claim arrives. A guess.
_CLAIM_S_MAX: Final = 2.0
#: The referrals that are decided at once. A guess.
_OPEN_MAX: Final = 64

type _Verdicts = dict[WorknodeId, Verdict]


async def decide_referrals(node: Node) -> NoReturn:
    """Answer the referrals of linked members, until cancelled."""
    room = trio.Semaphore(_OPEN_MAX)

    async def answer(case: Case) -> None:
        try:
            with suppress(MeshError):  # Silence means no.
                await _answer(Context(node, is_running=True), case)
        finally:
            room.release()

    async def take() -> float:
        case = await node.request(AwaitReferral, timeout_s=math.inf)
        assert isinstance(case, Case)
        await room.acquire()
        nursery.start_soon(answer, case)
        return 0

    async with trio.open_nursery() as nursery:
        await poll(node, "referrals", take, 1.0, starts_now=True)


async def _answer(context: Context, case: Case) -> None:
    node = context.node
    await refresh_backlog(node, TimeSlices(node))
    await node.settled()
    referral = case.referral
    tasks = [it for it in dict.fromkeys(referral.tasks) if _can_decide(node, case.asker, it)]
    if referral.purpose is Purpose.CLAIM:
        await _answer_claims(context, case, tasks)
        return
    with provisional.readings(), one_reading():
        if referral.purpose is Purpose.RENEW:
            verdicts = {it: _on_run(context, it) for it in tasks}
        else:
            verdicts = {it: _on_new_claim(node, it, reserves=referral.reserves) for it in tasks}
    await _send(context, case, verdicts)


def _can_decide(node: Node, asker: NodeKey, task: WorknodeId) -> bool:
    replica = node.replica
    wall_ms = node.now().wall_ms
    return (
        reads_all(replica, node.node_key, wall_ms)
        and not is_catching_up(node)
        and replica.store.exists(task)
        and may_read(replica, asker, task, wall_ms)
        and may_claim(replica, asker, task)
    )


async def _answer_claims(context: Context, case: Case, tasks: list[WorknodeId]) -> None:
    node = context.node
    promised = node.tasks.promised
    verdicts: _Verdicts = {}
    attempts: dict[WorknodeId, int] = {}
    with ExitStack() as counted:
        with provisional.readings(), one_reading():
            for task in tasks:
                verdicts[task] = _on_start(context, case, task)
                if verdicts[task].is_yes:
                    attempts[task] = node.replica.store.task_state(task).highest_attempt
                    promised.add(task)
                    counted.callback(promised.discard, task)
                    counted.enter_context(claiming(context, task))
        async with cleared(context, list(attempts), lambda _: True) as clearance:
            for task in attempts.keys() - clearance.tasks:
                del attempts[task]
                verdicts[task] = (
                    Verdict.RATE if rates_on(node.replica.store, task) else Verdict.TAKEN
                )
            await _send(context, case, verdicts)
            with trio.move_on_after(_CLAIM_S_MAX):
                await _until_claimed(node, attempts)


async def _until_claimed(node: Node, attempts: dict[WorknodeId, int]) -> None:
    while True:
        change = node.next_change
        await node.settled()
        state_of = node.replica.store.task_state
        if all(state_of(task).highest_attempt > before for task, before in attempts.items()):
            return
        await change.wait()


def _on_start(context: Context, case: Case, task: WorknodeId) -> Verdict:
    node = context.node
    backlog = node.tasks
    wall_ms = node.now().wall_ms
    if task in backlog.promised:
        return Verdict.TAKEN
    # A takeover has its slot already, and ignores prerequisites.
    is_new = backlog.current_claim(task) is None
    # The asker judges those that it sees, on which it may stack the task.
    needs = backlog.links.prerequisites(task) if is_new else ()
    if not all(may_read(node.replica, case.asker, it, wall_ms) for it in needs):
        return Verdict.PREREQUISITE
    paused = backlog.barrier(task, stops.OFFER, stops.Paused, stops.Braked)
    if paused and not is_within(node.replica.store, task, paused.item):
        return Verdict.PAUSED
    if backlog.locks.obstacle(task, wall_ms):
        return Verdict.LOCK
    if is_new and not backlog.slots.full(with_promised=True).isdisjoint(backlog.slots.pools(task)):
        return Verdict.SLOT
    needs_room = case.referral.reserves and not is_free(context, task)
    if over_budget(context, task) or (needs_room and Reserves(node, is_for_loop=True).lack(task)):
        return Verdict.BUDGET
    return Verdict.RATE if ReachedRates(context).obstacle(task) else Verdict.YES


def _on_new_claim(node: Node, task: WorknodeId, *, reserves: bool) -> Verdict:
    if node.tasks.slots.exceeds_limit(task):
        return Verdict.LOCK if node.tasks.locks.holder(task) else Verdict.SLOT
    is_overbooked = reserves and Reserves(node, is_for_loop=True).is_overbooked(task)
    return Verdict.BUDGET if is_overbooked else Verdict.YES


def _on_run(context: Context, task: WorknodeId) -> Verdict:
    if context.node.tasks.barrier(task, stops.RUN, stops.Braked):
        return Verdict.PAUSED
    return Verdict.BUDGET if is_over_budget(context, task) else Verdict.YES


async def _send(context: Context, case: Case, verdicts: _Verdicts) -> None:
    node = context.node
    elsewhere: dict[WorknodeId, tuple[WorknodeId, int, int]] = {}
    subtrees = node.replica.entry_store.readers.of(case.asker, node.now().wall_ms)
    with provisional.readings(), one_reading():
        for task in [it for it in verdicts if verdicts[it].is_yes and not is_free(context, it)]:
            for spending in hard_spending(node, task):
                verdicts[task] = Verdict.METERED
                subtree = spending.subtree
                below = [it for it in subtrees if subtree in node.replica.store.ancestors(it)]
                if below and subtree not in elsewhere:
                    used = used_outside(node, spending, below)
                    elsewhere[subtree] = subtree, used["tokens"], used["cost_micros"]
    listed = tuple(verdicts.get(task, Verdict.UNKNOWN) for task in case.referral.tasks)
    budgets = tuple(elsewhere.values())[:BUDGETS_MAX]
    await node.notify(Decided(case.link, case.referral.number, listed, budgets))
