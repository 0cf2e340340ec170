"""
How far the wall clocks of an idle mesh may leap, without changing what runs.

The nodes and the SDK have hundreds of timers, and most follow the monotonic clock, which no leap
moves. So this module does not list them. It asks each open task why it is not running, and the
clocks may leap only over a wait that is known to last: until a wall time, or until a write.
Any other wait passes second by second. A timer that nobody has thought of here thus makes a
simulation slower, but not wrong.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field, frozen
from mesh.engine.absences import FREED_MS, Why
from mesh.features.agents.claim_views import is_lease_expired
from mesh.features.automation.runner import Runner
from mesh.features.budgets.charges import next_relief_ms
from mesh.features.budgets.spending import spending_on
from mesh.features.monitoring.monitor import Monitor
from mesh.features.policy.starts import Starts, rates_on
from mesh.features.pruning import keeper_file
from mesh.features.pruning.clock_jumps import DAY_MS
from mesh.features.runs.own_workers import own_workers
from mesh.features.runs.takers import Takers
from mesh.features.splits.when_apart import absences
from mesh.features.tasks.claiming.hard_budgets import whole_limits
from mesh.features.tasks.claiming.reserves import Reserves
from mesh.features.tasks.outcomes.claim_outcomes import max_duration_s
from mesh.features.tasks.steering.step_questions import close_overdue
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.token_scope import tokens_of
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.state.task_state import Step

#: How long a node gets to act on a time that has come. It looks for most of them every second, and
#: for a pruning every ten. After that, the action has failed or is another node's.
_ACTING_MS: Final = 3_000
_PRUNING_MS: Final = 60_000
#: The end of a wait that may be over at any moment.
_ANY_MOMENT: Final = 0
#: The waits that only a write or the end of a fault ends, or one of the `_due_times`.
_LASTING: Final = frozenset(
    {
        *(WaitReason.ENDED, WaitReason.EXPIRED, WaitReason.STATUS, WaitReason.MARKED),
        *(WaitReason.DEFERRED, WaitReason.SLEEPING, WaitReason.RECEIVING),
        *(WaitReason.DEPENDENCIES, WaitReason.SUBTASKS, WaitReason.ANCESTOR, WaitReason.PHASE),
        *(WaitReason.SWARM_FULL, WaitReason.LOCKED, WaitReason.OVERLAP, WaitReason.TURN),
        *(WaitReason.DELIVERED, WaitReason.OWN_DELIVERY, WaitReason.NEEDS_ANSWER),
        *(WaitReason.PAUSED, WaitReason.CYCLE, WaitReason.PRUNED, WaitReason.CONFLICTING_EDITS),
        *(WaitReason.FILE_AWAY, WaitReason.ONCE, WaitReason.ENDING),
    }
)


@frozen
class Prospect:
    """
    What is due next on one node, and the work that it has on offer.

    Attributes:
        idle_s: The time until something is due; 0 if something may happen at any moment.
        work: The tasks that are ready or claimed.
        log: Differs between two nodes while a write is on its way.
        has_paused_loop: Whether failures have paused a loop, wholly or for some tasks.
    """

    idle_s: float
    work: frozenset[WorknodeId]
    log: object
    has_paused_loop: bool


@define
class Untaken:
    """
    The tasks that no worker takes, which must not hold the clock for ever.

    A task counts as such once no run has begun or ended for *patience_s* while it was on offer.
    """

    patience_s: float
    #: Since when each of them has waited.
    _since_s: dict[WorknodeId, float] = field(factory=dict)
    #: The other tasks on offer, and since when nothing has changed for them.
    _fresh: frozenset[WorknodeId] = frozenset()
    _quiet_since_s: float = 0.0

    def note_change(self, now_s: float) -> None:
        self._quiet_since_s = now_s

    def quiet_s(self, now_s: float) -> float:
        return now_s - self._quiet_since_s

    def leap_s_max(self, work: frozenset[WorknodeId], now_s: float) -> float:
        """Return how long a leap may be, while the tasks in *work* are ready or claimed."""
        if not self._since_s.keys() <= work:
            # One of them was taken after all, so the others may be next.
            self._since_s = {}
        fresh = work.difference(self._since_s)
        if not fresh <= self._fresh:
            self.note_change(now_s)
        self._fresh = fresh
        if fresh and now_s < self._quiet_since_s + self.patience_s:
            return 0
        self._since_s |= dict.fromkeys(fresh, self._quiet_since_s)
        # What a task waits for may come at any time, so a leap is only as long as its wait so far.
        return now_s - max(self._since_s.values(), default=-math.inf)


async def prospect(node: Node) -> Prospect:
    question_s = await close_overdue(node)
    await node.settled()
    now_ms = node.now().wall_ms
    tasks = node.tasks.open()
    context = Context(node, is_running=True)
    takers = Takers(context)
    workers = own_workers(node)
    times_ms = [
        *(due_ms for due_ms, acting_ms in _due_times(node) if now_ms < due_ms + acting_ms),
        *(end_ms for task in tasks for end_ms in _ends_of_waits(context, takers, task)),
    ]
    if _has_countdown(node) or any(it.status.held for it in workers):
        times_ms.append(_ANY_MOMENT)
    idle_s = min([question_s, *((at_ms - now_ms) / 1_000 for at_ms in times_ms)])
    busy = {Stage.READY, Stage.RUNNING}
    return Prospect(
        idle_s=max(0, idle_s),
        work=frozenset(task for task in tasks if node.tasks.stage(task, now_ms) in busy),
        log=node.replica.port.roots(),
        has_paused_loop=any(it.state() == "paused" or it.status.paused_groups for it in workers),
    )


def _has_countdown(node: Node) -> bool:
    """Whether a node counts monotonic time that matters even while no task waits for it."""
    monitor = node.services.find(Monitor)
    has_pending_alert = monitor is not None and monitor.alerts.is_pending
    return has_pending_alert or not node.hiccups.has_whole_allowance(node.now())


def _ends_of_waits(context: Context, takers: Takers, task: WorknodeId) -> Iterator[float]:
    """Yield the wall times before which an open task is sure to stay as it is on this node."""
    node = context.node
    claim = node.replica.store.task_state(task).holder
    if claim is not None and not is_lease_expired(context, task):
        yield _end_of_claim(node, task, claim)
    elif claim is None and (obstacle := node.tasks.waits.obstacle(task, node.now().wall_ms)):
        yield _end_of_wait(node, task, obstacle)
    else:
        yield from (_end_of_wait(node, task, it) for it in takers.own_obstacles(task))


def _end_of_claim(node: Node, task: WorknodeId, claim: Step) -> float:
    """A lease counts heartbeats, and a time limit omits what looks like a machine's sleep."""
    holder = node.replica.author_of(claim.at)
    if holder == node.node_key:
        is_running_out = max_duration_s(node.replica, task) is not None
    else:
        has_lease = bool(claim.value)
        is_running_out = has_lease and node.beats.is_silent(holder, node.now())
    return _ANY_MOMENT if is_running_out else math.inf


def _end_of_wait(node: Node, task: WorknodeId, obstacle: Obstacle | None) -> float:
    """Without an *obstacle*, only the timers of a worker keep it from taking the task."""
    match obstacle and obstacle.reason:
        case WaitReason.BUDGET:
            return _end_of_budgets(node, task)
        case WaitReason.RATE:
            rates = rates_on(node.replica.store, task)
            return max(map(Starts.of(node).room_at_ms, rates), default=_ANY_MOMENT)
        case WaitReason.APART:
            return _end_of_absence(node, task)
        case reason:
            return math.inf if reason in _LASTING else _ANY_MOMENT


def _end_of_budgets(node: Node, task: WorknodeId) -> float:
    budgets = spending_on(node, task)
    if any(it.is_provisional for it in budgets):
        return _ANY_MOMENT
    if whole_limits(node, task):
        return math.inf
    spent = [it for it in budgets if it.is_exhausted]
    if not spent and (lack := Reserves(node).lasting_lack(task)):
        spent = [lack.spending]
    return min((next_relief_ms(node, it) for it in spent), default=_ANY_MOMENT)


def _end_of_absence(node: Node, task: WorknodeId) -> float:
    reserved = absences(node).reserved(node.tasks, task)
    if reserved is not None and reserved.why is Why.MINORITY:
        return math.inf
    if reserved is None or reserved.absent_ms is None:
        return _ANY_MOMENT
    return reserved.absent_ms + FREED_MS


def _due_times(node: Node) -> Iterator[tuple[int, int]]:
    """Yield each stored wall time at which something happens, with how long that may take."""
    tasks = node.tasks.open()
    above = {item for task in tasks for item in ancestors_of(node.replica.store, task)}
    for item in above.union(tasks):
        if (row := node.tasks.row(item)) is not None:
            is_ready = node.tasks.stage(item, node.now().wall_ms) is Stage.READY
            for start_ms in (row.retry_ms, row.wakes_ms, row.not_before_ms):
                yield start_ms, _ACTING_MS if is_ready else 0
            yield from ((it, _ACTING_MS) for it in (node.tasks.expires_ms(item), row.due_ms) if it)
    # Such a run's node renews its time, or ends it, without a timer that a leap could stop at.
    yield from ((node.now().wall_ms, _ACTING_MS) for _ in node.tasks.outliving(node.now().wall_ms))
    if (runner := node.services.find(Runner)) is not None:
        # A controller with unread changes reports 0, which hides the time of its next firing. So
        # treat it as due now.
        yield from ((it or node.now().wall_ms, _ACTING_MS) for it in runner.deadlines_ms())
    if (parked_until_ms := node.replica.entry_store.next_wake_ms()) is not None:
        yield parked_until_ms, _ACTING_MS
    for _, grant in node.replica.entry_store.ledger.grants_to(node.node_key):
        yield grant.exp_ms, _ACTING_MS
    for token in tokens_of(node).valid(node.now().wall_ms - _ACTING_MS):
        yield token.expires_ms, _ACTING_MS
    if (pruning := keeper_file.load(node)).daily_s is not None:
        yield pruning.ran_ms + DAY_MS, _PRUNING_MS
