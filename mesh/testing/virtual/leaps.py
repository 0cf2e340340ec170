"""How far the wall clocks of an idle mesh may leap, without skipping anything that is due."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field, frozen
from mesh.api.embedded import Node
from mesh.features.automation.runner import Runner
from mesh.features.monitoring.monitor import Monitor
from mesh.features.pruning import keeper_file
from mesh.features.pruning.clock_jumps import DAY_MS
from mesh.operations.token_scope import tokens_of
from mesh.worknode.stage import Stage

#: How long a node gets to act on a time that has come. It looks for most of them every second, and
#: for a pruning every ten. After that, the action has failed or is another node's.
_ACTING_MS: Final = 3_000
_PRUNING_MS: Final = 60_000


@frozen
class Prospect:
    """
    What is due next on one node, and the work that it has on offer.

    Attributes:
        idle_s: The time until something is due; 0 if it is due now, or an alert is pending.
        work: The tasks that are ready or claimed.
    """

    idle_s: float
    work: frozenset[WorknodeId]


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
    await node.settled()
    now_ms = node.now().wall_ms
    monitor = node.services.find(Monitor)
    # Alerts follow the monotonic clock, which no leap moves.
    idle_ms = 0 if monitor is not None and monitor.alerts.is_pending else math.inf
    for due_ms, acting_ms in _due_times(node):
        if now_ms < due_ms + acting_ms:
            idle_ms = min(idle_ms, max(0, due_ms - now_ms))
    busy = {Stage.READY, Stage.RUNNING}
    work = (task for task in node.tasks.open() if node.tasks.stage(task, now_ms) in busy)
    return Prospect(idle_ms / 1_000, frozenset(work))


def _due_times(node: Node) -> Iterator[tuple[int, int]]:
    """Yield each wall time at which something happens, with how long that may take."""
    for task in node.tasks.open():
        if (row := node.tasks.row(task)) is not None:
            is_ready = node.tasks.stage(task, node.now().wall_ms) is Stage.READY
            for start_ms in (row.retry_ms, row.wakes_ms, row.not_before_ms):
                yield start_ms, _ACTING_MS if is_ready else 0
            yield from ((it, _ACTING_MS) for it in (row.expires_ms, row.due_ms) if it)
    if (runner := node.services.find(Runner)) is not None:
        # A controller with unread changes reports 0, which hides the time of its next firing. So
        # treat it as due now.
        yield from ((it or node.now().wall_ms, _ACTING_MS) for it in runner.deadlines_ms())
    for _, grant in node.replica.entry_store.ledger.grants_to(node.node_key):
        yield grant.exp_ms, _ACTING_MS
    for token in tokens_of(node).valid(node.now().wall_ms - _ACTING_MS):
        yield token.expires_ms, _ACTING_MS
    if (pruning := keeper_file.load(node)).daily_s is not None:
        yield pruning.ran_ms + DAY_MS, _PRUNING_MS
