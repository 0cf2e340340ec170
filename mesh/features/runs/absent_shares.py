"""
The tasks that loops leave to a machine that has just gone out of reach.

Such a machine may go on with its share (`mesh.swarm.shares`), so both sides of a short split would
run the whole backlog. Loops therefore leave that share alone for six minutes. If the machine has
hung up, the share waits only as long as its claims, and not at all if it has said that it stops.

Both sides rank the machines that would take a task alike: by its region, and then by hash. A task
waits only if the first of them is absent, and sees the task as free. Claims by a command do not
wait, and `when_apart=share` has a rule of its own.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field, frozen
from crdt.hlc import milliseconds
from mesh.engine.claimants import Claimants
from mesh.features.agents.claim_views import is_unresponsive
from mesh.features.runs.takers import Takers, stopped_machines
from mesh.features.splits.when_apart import member_name
from mesh.operations.context import Context
from mesh.replica.rights import may_read
from mesh.swarm.heartbeats import ISOLATED_PERIODS_MIN
from mesh.swarm.shares import weight
from mesh.worknode.backlog.urgency import PRIORITY_DEFAULT
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.syntax.text import iso

#: The longest wait in heartbeats: as long as a lone node waits for the others' claims.
WAIT_BEATS: Final = ISOLATED_PERIODS_MIN


class _Loss(NamedTuple):
    """
    The loss of contact with one machine. Times are on the wall clock, in ms.

    Attributes:
        horizon_ms: It has learnt of nothing that was written after this time.
        ends_ms: When its share is free at the latest.
    """

    horizon_ms: int
    ends_ms: int


@define(eq=False)
class _Working:
    """
    By absent machine: when it was last heard, and whether it had agents then.

    The log soon stops telling that, since its claims are taken over.
    """

    by_member: dict[NodeKey, tuple[int, bool]] = field(factory=dict)


@frozen
class AbsentShares:
    """The shares that are left alone at one moment."""

    _context: Context
    _takers: Takers
    _losses: Mapping[NodeKey, _Loss]
    _present: Sequence[NodeKey]

    @classmethod
    def of(cls, context: Context) -> AbsentShares | None:
        """Return None if no machine is awaited."""
        node = context.node
        if not node.beats.heard:
            return None
        shares = node.services.get(Claimants).shares(node.replica, node.beats, node.now())
        if shares is None:
            return None
        awaited = [it for it in shares.absent if _may_still_work(context, it)]
        stopped = stopped_machines(node) if awaited else set()
        losses = {it: _loss_of(context, it) for it in awaited if it not in stopped}
        return cls(context, Takers(context), losses, shares.present) if losses else None

    def obstacle(self, task: WorknodeId) -> Obstacle | None:
        """Return why a loop does not start *task*; None if it may."""
        owner = self.owner(task)
        return None if owner is None else self.obstacle_for(owner)

    def obstacle_for(self, owner: NodeKey) -> Obstacle:
        name = member_name(self._context, owner)
        why = f"is left to {name}, which has just gone out of reach and may be running it"
        return Obstacle(WaitReason.APART, why)

    def end_of(self, owner: NodeKey) -> str:
        """Return the time at which the share of *owner* is free at the latest."""
        return iso(self._losses[owner].ends_ms)

    def owner(self, task: WorknodeId) -> NodeKey | None:
        """Return the absent machine to which a task is left, if any."""
        node = self._context.node
        region = node.tasks.region(task)

        def rank(member: NodeKey) -> tuple[bool, bytes]:
            beat = node.beats.last_beat(member)
            is_elsewhere = bool(region) and (beat is None or beat.region != region)
            return is_elsewhere, weight(member, task)

        for member in sorted({node.node_key, *self._present, *self._losses}, key=rank):
            if member == node.node_key:
                break
            loss = self._losses.get(member)
            if (loss is None or self._may_wait(task, loss)) and self._would_take(member, task):
                return None if loss is None else member
        return None

    def _may_wait(self, task: WorknodeId, loss: _Loss) -> bool:
        """Whether the absent machine sees *task* as free, and the task can afford the wait."""
        backlog = self._context.node.tasks
        store = backlog.store
        row = backlog.row(task)
        if row is None or row.holder is not None or store.worknodes[task].is_exclusive:
            return False
        if backlog.settings.shared_since_ms(ancestors_of(store, task)) is not None:
            return False
        deadlines_ms = filter(None, (row.due_ms, backlog.expires_ms(task)))
        if row.priority < PRIORITY_DEFAULT or any(it <= loss.ends_ms for it in deadlines_ms):
            return False
        latest = store.task_state(task).latest
        changed_ms = row.since_ms if latest is None else milliseconds(latest.hlc)
        return changed_ms <= loss.horizon_ms

    def _would_take(self, member: NodeKey, task: WorknodeId) -> bool:
        node = self._context.node
        if not may_read(node.replica, member, task, node.now().wall_ms):
            return False
        if self._takers.knows_workers_of(member):
            return self._takers.has_taker_on(member, task)
        if member not in self._losses:
            return self._takers.has_agents(member)
        known = node.services.get(_Working).by_member
        heard_ms = node.beats.heard[member].heard_ms
        if member not in known or known[member][0] != heard_ms:
            known[member] = heard_ms, self._takers.has_agents(member)
        return known[member][1]


def left_to_absent(context: Context) -> Callable[[WorknodeId], Obstacle | None] | None:
    """Return a loop's test for the tasks that are left to absent machines; None if none is."""
    shares = AbsentShares.of(context)
    return None if shares is None else shares.obstacle


def _may_still_work(context: Context, member: NodeKey) -> bool:
    beats = context.node.beats
    if not beats.is_expected(member):
        return False
    if member in beats.gone_ms and is_unresponsive(context, member):
        return False
    silent_ms = context.node.now().mono_ms - beats.heard[member].heard_ms
    return silent_ms < WAIT_BEATS * beats.beat_ms


def _loss_of(context: Context, member: NodeKey) -> _Loss:
    node = context.node
    now = node.now()
    known = node.beats.heard[member]
    heard_ms = now.wall_ms - (now.mono_ms - known.heard_ms)
    # Contact may have lasted until its next heartbeat was due, or until its link closed.
    limits_ms = [heard_ms + node.beats.beat_ms]
    if known.is_cut_off:
        limits_ms += (it.last_seen_ms for it in node.known_peers() if it.node == member)
    return _Loss(max(heard_ms, min(limits_ms)), heard_ms + WAIT_BEATS * node.beats.beat_ms)
