"""
A restricted member's side of `mesh.swarm.referrals`: which tasks need a full reader's yes.

The member still applies each limit to what it sees, which can only be less than the whole. It
refers a task before the claim, and again once the claim is confirmed, where any other node checks
its limits. A barrier precedes both, so that the full reader decides with all that the member has.
`mesh.features.runs.referred_tasks` has the full reader's side, and `renewals` beside it the runs'.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable, Sequence
from contextlib import suppress
from functools import partial
from itertools import batched
from typing import Final, NamedTuple

import trio
from attrs import evolve

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field
from mesh.core.bounded import put_newest
from mesh.core.errors import BackPressure, MeshError, Precondition
from mesh.core.inputs import Barrier, Quorum, Refer
from mesh.features.budgets.spending import budget_of, is_hard
from mesh.features.policy.starts import rate_of
from mesh.features.tasks.claiming.hard_budgets import is_free
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.replica.rights import may_read, reads_all
from mesh.swarm.referrals import TASKS_MAX, Decision, Purpose, Verdict
from mesh.swarm.shares import weight
from mesh.worknode.items.declared import limiting_items, limits_of
from mesh.worknode.items.task_families import payer_of, with_payers
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason
from mesh.worknode.lookup.names import short_id
from mesh.worknode.system.profile_copies import blocked_from_outside, lacks_copies

#: A refused task is referred again after a quarter of the time for which it has been refused, but
#: within these bounds. Guesses.
_RETRY_S_MIN: Final = 0.25
_RETRY_S_MAX: Final = 10.0
#: But thousands of refused tasks take turns at this rate, or the others would never be reached.
_RETRIES_PER_S: Final = 20
_REFUSALS_MAX: Final = 16_384
#: These hold back all new tasks of one kind.
_COMMON: Final = frozenset({Verdict.UNKNOWN, Verdict.SLOT, Verdict.BUDGET, Verdict.RATE})
_WHY: Final = {
    Verdict.UNKNOWN: "needs a yes from a full reader, and none has answered",
    Verdict.TAKEN: "is being claimed by another machine",
    Verdict.PREREQUISITE: "waits for a task outside this machine's subtree",
    Verdict.LOCK: "waits for its lock, which a task outside this machine's subtree holds",
    Verdict.SLOT: "waits for a free slot of a limit above this machine's subtree",
    Verdict.BUDGET: "waits for a budget that is also used outside this machine's subtree",
    Verdict.RATE: "waits for a rate above this machine's subtree",
    Verdict.PAUSED: "is paused with its caller, which is outside this machine's subtree",
}
UNLINKED: Final = Obstacle(
    WaitReason.REFERRAL,
    "needs a yes from a full reader, for a limit or task outside this machine's subtree, and this "
    "machine has no link to one",
)
WITHOUT_COPIES: Final = Obstacle(
    WaitReason.REFERRAL, "waits until a full reader has told this machine of the others' shares"
)
_WITHOUT_KEY: Final = Obstacle(
    WaitReason.REFERRAL, "waits until a full reader has given this machine a key that it lacks"
)
#: A field of a restricted member's profile: it hears full readers, but has no link to one.
LACKS_READER: Final = "_lacks_reader"
LINK_HINT: Final = "connect that machine to a member that reads everything: mesh up --peer ADDRESS"


# -- which tasks --------------------------------------------------------------------------------


def _unreadable(node: Node, member: NodeKey) -> Callable[[WorknodeId], bool]:
    wall_ms = node.now().wall_ms
    return lambda item: not may_read(node.replica, member, item, wall_ms)


def needs_referral(context: Context, member: NodeKey, task: WorknodeId) -> bool:
    """Whether anything that *member* cannot see may hold *task* back. Cost: O(depth)."""
    node = context.node
    if reads_all(node.replica, member, node.now().wall_ms):
        return False
    store = node.replica.store
    backlog = node.tasks
    backlog.refresh()
    is_unseen = _unreadable(node, member)
    items = lineage(store, task)
    limiting = () if is_free(context, task) else filter(is_unseen, limiting_items(store, task))
    return (
        any(budget_of(store, it) or rate_of(store, it) for it in limiting)
        or any(backlog.slots.of(it) is not None for it in filter(is_unseen, items))
        or _has_handler_limit(node, task, is_unseen)
        or any(is_unseen(lock.scope) for it in items for lock in backlog.locks.of(it))
        or has_unseen_prerequisite(node, member, task)
        or has_unseen_caller(node, member, task)
    )


def _has_handler_limit(
    node: Node, task: WorknodeId, is_unseen: Callable[[WorknodeId], bool]
) -> bool:
    slots = node.tasks.slots
    for pool in slots.handler_pools(task):
        if isinstance(pool, tuple) and is_unseen(pool[0]) and slots.of(pool) is not None:
            # A limit that only this machine's worker has declared counts only what it sees.
            app = slots.limiting_app(*pool)
            return app is not None and pool[1] in limits_of(node.replica.store.worknodes[app])
    return False


def has_unseen_prerequisite(node: Node, member: NodeKey, task: WorknodeId) -> bool:
    store = node.replica.store
    items = lineage(store, task)
    needs = (it for row in map(node.tasks.row, items) if row for it in row.needs - row.waived)
    is_blocked = not blocked_from_outside(store, member).isdisjoint(items)
    return is_blocked or any(map(_unreadable(node, member), needs))


def has_unseen_caller(node: Node, member: NodeKey, task: WorknodeId) -> bool:
    """Whether *task* is a child, whose callers' budgets and pauses *member* cannot read."""
    store = node.replica.store
    return any(map(_unreadable(node, member), with_payers(store, task)[1:]))


# -- asking -------------------------------------------------------------------------------------


class _Refusal(NamedTuple):
    """Times are on trio's clock."""

    verdict: Verdict
    since_s: float
    retry_s: float


@define(eq=False)
class Decisions:
    """What full readers have lately told this node."""

    #: By task, or by the kind of task.
    _refusals: dict[Hashable, _Refusal] = field(factory=dict)
    #: When each reader last failed to answer, on trio's clock.
    _silent_s: dict[NodeKey, float] = field(factory=dict)
    #: When each run under a hard budget last got a yes, on trio's clock.
    renewed_s: dict[WorknodeId, float] = field(factory=dict)
    #: The runs whose renewal has been refused.
    stopped: dict[WorknodeId, Verdict] = field(factory=dict)
    #: By hard budget: what is used of it outside this node's subtrees, by unit.
    elsewhere: dict[WorknodeId, dict[str, int]] = field(factory=dict)

    def readers(self, node: Node) -> list[NodeKey]:
        """Return the linked full readers. Restricted members ask the same one if they can."""
        wall_ms = node.now().wall_ms
        linked = {it for it in node.beats.links.values() if reads_all(node.replica, it, wall_ms)}
        return sorted(linked, key=lambda it: (self._silent_s.get(it, 0), weight(it, node.mesh_id)))

    def refusal(self, node: Node, task: WorknodeId) -> _Refusal | None:
        """Return the latest refusal of *task* or of its kind, even if it is due to be retried."""
        found = filter(None, map(self._refusals.get, (task, _kind_of(node, task))))
        return max(found, key=lambda it: it.retry_s, default=None)

    def next_s(self) -> float:
        """Return the time until the latest refusal is retried; infinite if that is due."""
        latest = next(reversed(self._refusals.values()), None)
        left_s = 0 if latest is None else latest.retry_s - trio.current_time()
        return left_s if left_s > 0 else math.inf

    def note(self, node: Node, task: WorknodeId, verdict: Verdict) -> None:
        """Remember the verdict on a claim."""
        kind = _kind_of(node, task)
        if verdict.is_yes:
            self._refusals.pop(task, None)
            self._refusals.pop(kind, None)
            self.stopped.pop(task, None)
            return
        key = kind if verdict in _COMMON else task
        now_s = trio.current_time()
        since_s = self._refusals[key].since_s if key in self._refusals else now_s
        longest_s = max(_RETRY_S_MAX, len(self._refusals) / _RETRIES_PER_S)
        pause_s = min(max((now_s - since_s) / 4, _RETRY_S_MIN), longest_s)
        put_newest(self._refusals, key, _Refusal(verdict, since_s, now_s + pause_s), _REFUSALS_MAX)

    async def ask(
        self, node: Node, purpose: Purpose, tasks: Sequence[WorknodeId], *, reserves: bool = False
    ) -> dict[WorknodeId, Verdict]:
        """Refer *tasks* to the first linked full reader. If that is silent, it then comes last."""
        verdicts = dict.fromkeys(tasks, Verdict.UNKNOWN)
        if not (readers := self.readers(node)):
            return verdicts
        for some in batched(tasks, TASKS_MAX, strict=False):
            asked_s = trio.current_time()
            decision = await _decision(node, Refer(0, readers[0], purpose, reserves, some))
            if decision is None or set(decision.verdicts) == {Verdict.UNKNOWN}:
                self._silent_s[readers[0]] = trio.current_time()
                break
            verdicts.update(zip(some, decision.verdicts, strict=True))
            self.renewed_s |= {it: asked_s for it in some if verdicts[it] is Verdict.METERED}
            for subtree, tokens, micros in decision.elsewhere:
                self.elsewhere[subtree] = {"runs": 0, "tokens": tokens, "cost_micros": micros}
        await node.settled()
        return verdicts


async def _decision(node: Node, item: Refer) -> Decision | None:
    barrier = partial(Barrier, quorums=(Quorum(1, (item.reader,)),))
    with suppress(MeshError):  # This node is too busy to ask.
        if item.purpose == Purpose.RENEW or await node.request(barrier):
            reply = await node.request(lambda number: evolve(item, request=number))
            return reply if isinstance(reply, Decision) else None
    return None


def _kind_of(node: Node, task: WorknodeId) -> Hashable:
    """Return what a new task has in common with those that are under the same limits."""
    row = node.tasks.row(task)
    if row is None or row.claimed_hlc or row.is_exempt or row.is_tenant_exempt or row.needs:
        return task
    return row.parent, row.handler, payer_of(node.replica.store, task)


async def refer(
    context: Context, purpose: Purpose, tasks: Sequence[WorknodeId], *, reserves: bool
) -> dict[WorknodeId, Verdict]:
    """
    Return a verdict for each of those *tasks* that this node must refer.

    A hard budget of its own subtree also counts keyed children and hooks that lie outside. So the
    node asks about that too, but goes by its own count if nobody answers.
    """
    node = context.node
    if reads_all(node.replica, node.node_key, node.now().wall_ms):
        return {}
    needed = {it for it in tasks if needs_referral(context, node.node_key, it)}
    if not (referred := [it for it in tasks if it in needed or is_hard(node.replica.store, it)]):
        return {}
    decisions = node.services.get(Decisions)
    answers = await decisions.ask(node, purpose, referred, reserves=reserves)
    verdicts = {task: it for task, it in answers.items() if task in needed or it != Verdict.UNKNOWN}
    for task, verdict in verdicts.items():
        decisions.note(node, task, verdict)
    return verdicts


async def require_yes(context: Context, task: WorknodeId, *, is_done: bool = False) -> None:
    """
    Raise unless a task that is claimed by its id needs no referral, or gets a yes.

    If its work *is_done* already, only its prerequisites count.
    """
    node = context.node
    if reads_all(node.replica, node.node_key, node.now().wall_ms):
        return
    if is_done and not has_unseen_prerequisite(node, node.node_key, task):
        return
    verdict = (await refer(context, Purpose.CLAIM, [task], reserves=False)).get(task, Verdict.YES)
    if verdict.is_yes or (is_done and verdict not in {Verdict.UNKNOWN, Verdict.PREREQUISITE}):
        return
    is_linked = bool(node.services.get(Decisions).readers(node))
    why = _WHY[verdict] if is_linked else UNLINKED.why
    error = Precondition if verdict is Verdict.PREREQUISITE else BackPressure
    raise error(
        f"the task cannot be claimed: {short_id(node.replica, task)} {why}",
        hint="try again later" if is_linked else LINK_HINT,
    )


def awaits_copies(node: Node, task: WorknodeId) -> bool:
    """Whether this node has just got the subtree of a task that may be in another's share."""
    store = node.replica.store
    if not lacks_copies(store, task):
        return False
    is_shared = node.tasks.settings.shared_since_ms(store.ancestors(task)) is not None
    return is_shared or is_hard(store, task)


def referral_obstacle(context: Context, task: WorknodeId) -> Obstacle | None:
    """Return what this node lacks of a full reader, for which it passes over *task* now."""
    node = context.node
    if reads_all(node.replica, node.node_key, node.now().wall_ms):
        return None
    if node.replica.key_wait(node.now().wall_ms):
        # It has applied entries of which it could open only a part, so the task may be done.
        return _WITHOUT_KEY
    if awaits_copies(node, task):
        return WITHOUT_COPIES
    decisions = node.services.get(Decisions)
    if not decisions.readers(node):
        return UNLINKED if needs_referral(context, node.node_key, task) else None
    refusal = decisions.refusal(node, task)
    if refusal is None or refusal.retry_s <= trio.current_time():
        return None
    return refusal_obstacle(refusal.verdict)


def refusal_obstacle(verdict: Verdict) -> Obstacle:
    return Obstacle(WaitReason.REFERRAL, _WHY[verdict])
