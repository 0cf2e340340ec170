"""
Rates, and the starts that count against them.

A rate limits the runs that start in a subtree within a rolling period. Like spending, starts are
derived from the claims in the replica, so every node counts them for itself. They are read from the
index when a rate is first needed, and then follow the index's changes. A start dates from its
claim, however long the run goes on reporting usage.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right, insort
from collections import defaultdict
from contextlib import suppress
from heapq import heappop, heappush
from operator import itemgetter
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from capability.ops import NS_PLAN
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.features.index.service import Index, index_of
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.token_scope import is_within
from mesh.storage.index_file import IndexReset
from mesh.worknode.items.declared import handler_of, limits_over
from mesh.worknode.items.task_families import charged_through, limits_of_callers
from mesh.worknode.lifecycle.gates import checked_task, lineage
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import LOST
from mesh.worknode.swarms.tenants import TENANT_RATE, stored_value, swarm_of
lazy from mesh.features.agents.usage import is_counted, runs_of
lazy from mesh.features.budgets.pruned_spending import PrunedSpending
lazy from mesh.features.index.spent import SpentChange
lazy from mesh.features.policy.gates import review_gates

#: The register is in the plan namespace, so a member who may only work cannot raise a rate.
RATE: Final = (NS_PLAN, "_rate")
#: Counts without any recent start that are kept, so that they need not be read again. A guess.
_EMPTY_WINDOWS_MAX: Final = 64
#: Stands for the tasks of pruned runs.
_PRUNED: Final = WorknodeId(b"")
_RECENT: Final = "SELECT task, scope, payer, at_ms FROM spent WHERE at_ms > ?"


class Rate(NamedTuple):
    """At most *starts* runs may start in *subtree* within any *period_s* seconds."""

    subtree: WorknodeId
    starts: int
    period_s: int
    #: If the subtree is a tenant without a rate of its own: the swarm from which it has this one.
    swarm: WorknodeId | None = None


def rate_of(store: Store, subtree: WorknodeId) -> Rate | None:
    """Return the rate of *subtree* itself, which a tenant may have from its swarm."""
    if (own := stored_rate(store, subtree, RATE)) or (swarm := swarm_of(store, subtree)) is None:
        return own
    inherited = stored_rate(store, swarm, TENANT_RATE)
    return inherited and inherited._replace(subtree=subtree, swarm=swarm)


def stored_rate(store: Store, subtree: WorknodeId, register: tuple[int, str]) -> Rate | None:
    """Return the rate in a register of *subtree*, ignoring malformed values."""
    match stored_value(store, subtree, register):
        case {"starts": int(starts), "period_s": int(period_s)} if starts > 0 and period_s > 0:
            return Rate(subtree, starts, period_s)
    return None


def rates_on(store: Store, item: WorknodeId) -> list[Rate]:
    """Return the rates of an item and its ancestors, nearest first, and then its callers'."""
    own = limits_over(store, item, rate_of)
    if not (handler_of(store, item) and (of_callers := limits_of_callers(store, item, rate_of))):
        return own
    return [*own, *(rate for rate in of_callers if rate.swarm is None)]


def _through_payer(store: Store, task: WorknodeId, payer: WorknodeId | None) -> list[WorknodeId]:
    """The swarm that `task.map` names has a rate of its own, so this is only for an app's tasks."""
    return charged_through(store, payer) if payer and handler_of(store, task) else []


@define(eq=False)
class _Window:
    """The starts within the period of one rate, by their wall time in ms."""

    rate: Rate
    #: The generation of the index from which it was read.
    generation: int
    in_order: list[tuple[int, WorknodeId]] = field(factory=list)
    by_task: defaultdict[WorknodeId, list[int]] = field(factory=lambda: defaultdict(list))
    #: Whether it has the starts of pruned tasks yet.
    has_pruned: bool = False
    #: The last `room_at_ms` for which the node's idle workers are woken.
    announced_ms: int = 0

    def contains(self, store: Store, task: WorknodeId, scope: WorknodeId | None) -> bool:
        subtree = self.rate.subtree
        return task == subtree or (scope is not None and is_within(store, scope, subtree))

    def add(self, task: WorknodeId, at_ms: int) -> None:
        insort(self.in_order, (at_ms, task))
        self.by_task[task].append(at_ms)

    def replace(self, task: WorknodeId, starts_ms: list[int]) -> None:
        if starts_ms == self.by_task.get(task):
            return
        for at_ms in self.by_task.pop(task, ()):
            del self.in_order[bisect_left(self.in_order, (at_ms, task))]
        for at_ms in starts_ms:
            self.add(task, at_ms)

    def expire(self, now_ms: int) -> None:
        end = bisect_right(self.in_order, now_ms - 1_000 * self.rate.period_s, key=itemgetter(0))
        for at_ms, task in self.in_order[:end]:
            self.by_task[task].remove(at_ms)
            if not self.by_task[task]:
                del self.by_task[task]
        del self.in_order[:end]

    @property
    def room_at_ms(self) -> int:
        """When the next run may start; 0 if it need not wait."""
        if len(self.in_order) < self.rate.starts:
            return 0
        return self.in_order[-self.rate.starts][0] + 1_000 * self.rate.period_s


@define(eq=False)
class _TenantWindows:
    """The windows of the rate that a swarm gives each tenant, which one query has filled."""

    #: Its subtree is the swarm.
    rate: Rate
    generation: int
    by_tenant: dict[WorknodeId, _Window] = field(factory=dict)
    _swept_at: int = _EMPTY_WINDOWS_MAX

    def of(self, tenant: WorknodeId) -> _Window:
        if tenant not in self.by_tenant:
            self.by_tenant[tenant] = _Window(self.rate._replace(subtree=tenant), self.generation)
        return self.by_tenant[tenant]

    def above(self, path: list[WorknodeId]) -> _Window | None:
        """Return the window of the tenant in a lineage, if it has one."""
        swarm = self.rate.subtree
        return self.of(path[path.index(swarm) - 1]) if swarm in path[1:] else None

    def sweep(self, now_ms: int) -> None:
        """Drop the empty windows, whenever their number has doubled."""
        if len(self.by_tenant) > 2 * self._swept_at:
            for window in self.by_tenant.values():
                window.expire(now_ms)
            self.by_tenant = {key: it for key, it in self.by_tenant.items() if it.in_order}
            self._swept_at = max(_EMPTY_WINDOWS_MAX, len(self.by_tenant))


@define(eq=False)
class Starts:
    """One node's count of recent starts. Its memory is O(starts within the periods of rates)."""

    node: Node
    _windows: dict[WorknodeId, _Window] = field(factory=dict)
    _of_tenants: dict[WorknodeId, _TenantWindows] = field(factory=dict)
    #: A heap of the times at which reached rates have room again.
    _rooms_ms: list[int] = field(factory=list)

    @classmethod
    def of(cls, node: Node) -> Starts:
        return node.services.get(cls, lambda: cls(node))

    def count(self, rate: Rate, covered: set[int] | None = None) -> int:
        """
        Count the starts within the period of *rate*. Until they are indexed, the rate is reached.

        A caller that counts many rates without an await passes one set as *covered*. It collects
        the periods for which the index is known to be up to date.
        """
        window = self._window(rate, set() if covered is None else covered)
        return rate.starts if window is None else len(window.in_order)

    def room_at_ms(self, rate: Rate) -> int:
        """Return when a reached rate has room again; 0 if it has room, or if that is unknown."""
        window = self._window(rate, set())
        return 0 if window is None else window.room_at_ms

    def next_room_s(self) -> float:
        """Return the time until a rate that was found reached has room again; infinite if none."""
        now_ms = self.node.now().wall_ms
        self._forget_rooms(now_ms)
        # The clock is truncated to milliseconds.
        return (self._rooms_ms[0] - now_ms + 1) / 1_000 if self._rooms_ms else math.inf

    def _forget_rooms(self, now_ms: int) -> None:
        while self._rooms_ms and self._rooms_ms[0] <= now_ms:
            heappop(self._rooms_ms)

    def _window(self, rate: Rate, covered: set[int]) -> _Window | None:
        # The index may reset twice: for a damaged file, and then if the new file is unwritable.
        for _ in range(2):
            with suppress(IndexReset):
                return self._current_window(rate, covered)
            covered.clear()
        return self._current_window(rate, covered)

    def _current_window(self, rate: Rate, covered: set[int]) -> _Window | None:
        index = index_of(self.node)
        now_ms = self.node.now().wall_ms
        if rate.period_s not in covered and not index.covers(now_ms - 1_000 * rate.period_s):
            return None
        covered.add(rate.period_s)
        if self._observe not in index.run_observers:
            index.run_observers.append(self._observe)
        window = self._windows.get(rate.subtree)
        if rate.swarm is not None:
            window = self._tenants(index, rate._replace(subtree=rate.swarm)).of(rate.subtree)
        elif window is None or (window.rate, window.generation) != (rate, index.generation):
            window = self._read(index, rate)
        if not window.has_pruned:
            self._add_pruned(window)
        window.expire(now_ms)
        if window.room_at_ms not in {0, window.announced_ms}:
            window.announced_ms = window.room_at_ms
            self._forget_rooms(now_ms)
            heappush(self._rooms_ms, window.room_at_ms)
        return window

    def _recent(
        self, index: Index, rate: Rate
    ) -> list[tuple[WorknodeId, WorknodeId | None, WorknodeId | None, int]]:
        # The index dates a run from its last report. That errs on the safe side, for one period,
        # and saves reading every finished task from disk.
        return index.rows(_RECENT, max(-1, self.node.now().wall_ms - 1_000 * rate.period_s))

    def _add_pruned(self, window: _Window) -> None:
        rate = window.rate
        since_ms = self.node.now().wall_ms - 1_000 * rate.period_s
        window.has_pruned = True
        for at_ms, amounts in PrunedSpending.of(self.node).charges(rate.subtree, since_ms):
            for _ in range(min(amounts.runs, rate.starts)):
                window.add(_PRUNED, at_ms)

    def _tenants(self, index: Index, rate: Rate) -> _TenantWindows:
        windows = self._of_tenants.get(rate.subtree)
        if windows is None or (windows.rate, windows.generation) != (rate, index.generation):
            windows = _TenantWindows(rate, index.generation)
            store = self.node.replica.store
            for task, scope, _, at_ms in self._recent(index, rate):
                if scope is not None and (window := windows.above(lineage(store, scope))):
                    window.add(task, at_ms)
            self._of_tenants[rate.subtree] = windows
        windows.sweep(self.node.now().wall_ms)
        return windows

    def _read(self, index: Index, rate: Rate) -> _Window:
        window = _Window(rate, index.generation)
        store = self.node.replica.store
        for task, scope, payer, at_ms in self._recent(index, rate):
            is_inside = window.contains(store, task, scope)
            if is_inside or rate.subtree in _through_payer(store, task, payer):
                window.add(task, at_ms)
        # Over the years, most rates are those of finished batches.
        for other in self._windows.values():
            other.expire(self.node.now().wall_ms)
        in_use = {subtree: other for subtree, other in self._windows.items() if other.in_order}
        if len(self._windows) - len(in_use) > _EMPTY_WINDOWS_MAX:
            self._windows = in_use
        self._windows[rate.subtree] = window
        return window

    def _observe(self, changes: list[SpentChange]) -> None:
        store = self.node.replica.store
        for task, scope, _, new in changes:
            above = [] if scope is None else lineage(store, scope)
            of_payer = _through_payer(store, task, new[0].payer) if new and self._windows else ()
            own = map(self._windows.get, (task, *above, *of_payer))
            of_tenants = (windows.above(above) for windows in self._of_tenants.values())
            for window in filter(None, (*own, *of_tenants)):
                window.replace(task, _starts_ms(self.node, task))
                window.expire(self.node.now().wall_ms)


def _starts_ms(node: Node, task: WorknodeId) -> list[int]:
    """Return when the runs of *task* began. A review counts even before it has reported usage."""
    replica = node.replica
    checked = checked_task(replica.store, task)
    outcomes = replica.store.task_state(task).outcomes
    is_review = checked is not None and review_gates(Context(node, is_running=True), checked)
    return [
        milliseconds(run.claim.hlc)
        for run in runs_of(replica, task)
        if is_counted(replica, task, run) or (is_review and outcomes[run.claim.at] != LOST)
    ]
