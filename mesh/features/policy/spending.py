"""
Budgets and what has been spent against them.

A budget limits the runs, tokens or money of a subtree within a rolling period. Spending is derived
from the claims and usage reports in the replica, so every node computes it for itself. A subtree is
read once, when its budget is first needed; after that, only the Worknodes that change are read.
Archived tasks still count.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from itertools import chain
from typing import Final, NamedTuple

from capability.ids import TRASH, WorknodeId
from capability.ops import NS_PLAN
from crdt.cells import REGISTER, RegisterCell
from crdt.classes import define, field, frozen
from mesh.features.agents.usage import counted_runs, is_unpriced
from mesh.node.node import Node
from mesh.operations.token_scope import is_within
from mesh.replica.replica import Replica
from mesh.worknode.names import above
from mesh.worknode.store import Store
from mesh.worknode.text import to_json

#: The register is in the plan namespace, so a member who may only work cannot raise a budget.
BUDGET: Final = (NS_PLAN, "_budget")
#: The share of a limit at which people are warned.
WARNING_SHARE: Final = 0.8


@frozen
class Budget:
    """The limits of a subtree. None is no limit; a period of None is all time."""

    period_s: int | None = None
    runs: int | None = None
    tokens: int | None = None
    cost_micros: int | None = None


class Amounts(NamedTuple):
    """The runs, tokens and money that one or more task attempts have used."""

    runs: int = 0
    tokens: int = 0
    cost_micros: int = 0
    unpriced_runs: int = 0


@frozen
class Spending:
    """A budget, the Worknode that has it, and what was used in its current period."""

    subtree: WorknodeId
    budget: Budget
    used: Amounts

    @property
    def share(self) -> float:
        """The used fraction of the tightest limit; a limit of zero is used up."""
        pairs = (
            (self.used.runs, self.budget.runs),
            (self.used.tokens, self.budget.tokens),
            (self.used.cost_micros, self.budget.cost_micros),
        )
        shares = (used / limit if limit else 1.0 for used, limit in pairs if limit is not None)
        return max(shares, default=0.0)

    @property
    def is_exhausted(self) -> bool:
        return self.share >= 1


def budget_of(store: Store, subtree: WorknodeId) -> Budget | None:
    """Return the budget that is set on *subtree* itself, ignoring malformed values."""
    cell = store.cell(subtree, (*BUDGET, REGISTER))
    stored = to_json(cell.value) if isinstance(cell, RegisterCell) else None
    if not isinstance(stored, dict):
        return None
    values = (stored.get(name) for name in ("period_s", "runs", "tokens", "cost_micros"))
    return Budget(*(value if type(value) is int and value >= 0 else None for value in values))


def spending_on(node: Node, worknode_id: WorknodeId) -> list[Spending]:
    """Return the budgets that apply to a Worknode, nearest first. Cost without any: O(depth)."""
    store = node.replica.store
    return [
        _ledger(node).spending(node.replica, subtree, budget, node.now().wall_ms)
        for subtree in (worknode_id, *above(store, worknode_id))
        if (budget := budget_of(store, subtree)) is not None
    ]


def tracked_spending(node: Node) -> list[Spending]:
    """Return the budgets that this node has had to evaluate since it started."""
    ledger = node.services.find(_Ledger)
    subtrees = [] if ledger is None else sorted(ledger.windows)
    return [
        spending
        for subtree in subtrees
        for spending in spending_on(node, subtree)
        if spending.subtree == subtree
    ]


def _subtree(store: Store, root: WorknodeId) -> Iterator[WorknodeId]:
    pending = [root]
    while pending:
        yield (node := pending.pop())
        pending.extend(store.tree.family(node))


@define(eq=False)
class _Window:
    """The runs below one Worknode within a rolling period, and their running total."""

    subtree: WorknodeId
    period_s: int | None
    used: Amounts = field(factory=Amounts)
    #: The Worknodes that were in the subtree when they were last read.
    members: set[WorknodeId] = field(factory=set)
    _by_task: dict[WorknodeId, Amounts] = field(factory=dict)
    #: A heap of (time, task): when a run of the task leaves the period.
    _expiries: list[tuple[int, WorknodeId]] = field(factory=list)
    #: The time of each task's latest entry in the heap, so that none is pushed twice.
    _next: dict[WorknodeId, int] = field(factory=dict)

    def update(self, replica: Replica, node: WorknodeId, now_ms: int) -> None:
        """Account for a change of *node*, and of all below it if it has moved in or out."""
        store = replica.store
        is_inside = is_within(store, node, self.subtree)
        if is_inside == (node in self.members):
            if is_inside:
                self._count(replica, node, now_ms)
            return
        for member in _subtree(store, node):
            if is_inside:
                self.members.add(member)
                self._count(replica, member, now_ms)
            else:
                self.members.discard(member)
                self._replace(member, Amounts())

    def expire(self, replica: Replica, now_ms: int) -> None:
        """Drop the runs that have left the period."""
        while self._expiries and self._expiries[0][0] <= now_ms:
            _, task = heapq.heappop(self._expiries)
            if task in self.members:
                self._count(replica, task, now_ms)

    def _count(self, replica: Replica, task: WorknodeId, now_ms: int) -> None:
        runs = counted_runs(replica, task)
        if self.period_s is not None:
            period_ms = 1_000 * self.period_s
            runs = [run for run in runs if run.at_ms + period_ms > now_ms]
        amounts = Amounts(
            len(runs),
            sum(run.reported.tokens or 0 for run in runs),
            sum(run.reported.cost_micros or 0 for run in runs),
            sum(is_unpriced(run.reported) for run in runs),
        )
        if runs and self.period_s is not None:
            expiry = (min(run.at_ms for run in runs) + 1_000 * self.period_s, task)
            if self._next.get(task) != expiry[0]:
                heapq.heappush(self._expiries, expiry)
                self._next[task] = expiry[0]
        self._replace(task, amounts)

    def _replace(self, task: WorknodeId, amounts: Amounts) -> None:
        before = self._by_task.pop(task, Amounts())
        if amounts.runs:
            self._by_task[task] = amounts
        else:
            self._next.pop(task, None)
        changes = zip(self.used, before, amounts, strict=True)
        self.used = Amounts(*(used - old + new for used, old, new in changes))


@define(eq=False)
class _Ledger:
    """The windows of one store, kept current by following its changes."""

    store: Store
    changed: set[WorknodeId]
    windows: dict[WorknodeId, _Window] = field(factory=dict)

    def spending(
        self, replica: Replica, subtree: WorknodeId, budget: Budget, now_ms: int
    ) -> Spending:
        while self.changed:
            node = self.changed.pop()
            for other in self.windows.values():
                other.update(replica, node, now_ms)
        window = self.windows.get(subtree)
        if window is None or window.period_s != budget.period_s:
            window = self.windows[subtree] = _Window(subtree, budget.period_s)
            for root in chain([subtree], self.store.tree.family(TRASH)):
                window.update(replica, root, now_ms)
        window.expire(replica, now_ms)
        return Spending(subtree, budget, window.used)


def _ledger(node: Node) -> _Ledger:
    store, ledger = node.replica.store, node.services.find(_Ledger)
    if ledger is None or ledger.store is not store:
        ledger = node.services.add(_Ledger(store, store.follow()))
    return ledger
