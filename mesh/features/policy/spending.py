"""
Budgets and what has been spent against them.

A budget limits the runs, tokens or money of a subtree within a rolling period. Spending is derived
from the claims and usage reports in the replica, so every node computes it for itself. It is added
up from the index when a budget is first needed or a subtree moves, and then follows the index's
changes. Archived and pruned tasks still count. While the index lacks much of the period, the last
known spending stands in for it (`mesh.operations.provisional`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from typing import Final

from attrs import evolve

from capability.ids import TRASH, WorknodeId
from crdt.classes import define, field, frozen
from crdt.codec import INT_MAX
from mesh.features.index.items import Item
from mesh.features.index.service import Index, index_of
from mesh.features.index.tables import Previous, Spent, spent_by
from mesh.features.policy import budget_registers
from mesh.features.policy.budget_registers import PERIOD, is_marked_hard, settings_of
from mesh.features.policy.budget_shares import BudgetShares, Share
from mesh.features.policy.pruned_spending import Amounts, PrunedSpending
from mesh.features.policy.running_totals import unlogged
from mesh.node.node import Node
from mesh.operations.token_scope import is_within
from mesh.storage.index_file import IndexReset
from mesh.worknode.names import ancestors_of
from mesh.worknode.store import Store

#: The share of a limit at which people are warned.
WARNING_SHARE: Final = 0.8
UNITS: Final = budget_registers.UNITS
_SUMS: Final = """
    SELECT coalesce(scope, parent), id = ?, count(*), total(tokens), total(cost), total(unpriced),
        total(estimated), total(unpriced AND estimated IS NOT NULL)
    FROM spent CROSS JOIN item ON item.key = spent.item
    WHERE at_ms > ? AND at_ms <= ? GROUP BY 1, 2
"""


@frozen
class Budget:
    """
    Limits on the agent runs, LLM tokens and cost of a subtree's tasks in a rolling period.

    A limit of None is unlimited, and a period of None is all time. A hard budget also stops runs.
    """

    period_s: int | None = None
    runs: int | None = None
    tokens: int | None = None
    cost_micros: int | None = None
    is_hard: bool = False

    @property
    def limits(self) -> dict[str, int]:
        """The limits that are set, by unit."""
        return {unit: limit for unit in UNITS if (limit := getattr(self, unit)) is not None}


@frozen
class Spending:
    """A spending budget, the subtree it is set on, and what was used in its current period."""

    subtree: WorknodeId
    budget: Budget
    used: Amounts
    #: What a hard budget sets aside for the machines that are apart.
    shares: tuple[Share, ...] = ()
    #: Whether this member is apart without a share, and so may spend nothing.
    is_cut_off: bool = False
    #: Whether the node is still adding it up. No run may start, and the amounts may be outdated.
    is_provisional: bool = False

    @property
    def share(self) -> float:
        """The highest used fraction among the budget's limits; a limit of zero is fully used."""
        return Spending(self.subtree, self.budget, self.used).taken()

    def taken(self, *, counts_runs: bool = True) -> float:
        """Return `share`, including what is out of this machine's reach."""
        used = self.used.by_unit(is_hard=self.budget.is_hard)
        fractions = [
            (used[unit] + sum(it.amounts[unit] for it in self.shares)) / limit if limit else 1.0
            for unit, limit in self.budget.limits.items()
            if counts_runs or unit != "runs" or not limit
        ]
        return max([float(self.is_cut_off), *fractions])

    @property
    def is_exhausted(self) -> bool:
        return self.taken() >= 1

    @property
    def unpriced_runs(self) -> int:
        if self.budget.is_hard:
            return self.used.unpriced_runs - self.used.estimated_runs
        return self.used.unpriced_runs


@define
class _Reading:
    """What a `one_reading` block has read, by subtree."""

    budgets: dict[WorknodeId, Budget | None] = field(factory=dict)
    spending: dict[WorknodeId, Spending] = field(factory=dict)


_READ: Final[ContextVar[_Reading | None]] = ContextVar("read", default=None)


@contextmanager
def one_reading() -> Iterator[None]:
    """
    Read each budget only once within a block, which must neither await nor write.

    A reading of a hard budget costs O(machines), and each running task needs several.
    """
    token = _READ.set(_READ.get() or _Reading())
    try:
        yield
    finally:
        _READ.reset(token)


def budget_of(store: Store, subtree: WorknodeId) -> Budget | None:
    """Return the budget that is set on *subtree* itself, ignoring malformed values."""
    if (reading := _READ.get()) is None:
        return _stored_budget(store, subtree)
    if subtree not in reading.budgets:
        reading.budgets[subtree] = _stored_budget(store, subtree)
    return reading.budgets[subtree]


def _stored_budget(store: Store, subtree: WorknodeId) -> Budget | None:
    if (settings := settings_of(store, subtree)) is None:
        return None
    runs, tokens, cost_micros = map(settings.get, UNITS)
    return Budget(settings[PERIOD], runs, tokens, cost_micros, is_marked_hard(store, subtree))


def is_hard(store: Store, item: WorknodeId) -> bool:
    """Return whether a hard budget covers *item*."""
    budgets = (budget_of(store, subtree) for subtree in (item, *ancestors_of(store, item)))
    return any(budget.is_hard for budget in budgets if budget)


def hard_budgets(node: Node) -> list[WorknodeId]:
    """Return the items that have a hard budget, except finished and archived ones."""
    store = node.replica.store
    return [
        it for it in node.tasks.budgeted() if (budget := budget_of(store, it)) and budget.is_hard
    ]


def spending_on(node: Node, worknode_id: WorknodeId, *, may_lag: bool = False) -> list[Spending]:
    """
    Return the spending budgets of an item and its ancestors with their use, nearest first.

    With *may_lag*, the runs of the last few seconds may be missing, as for `lagging_index`.
    Cost: O(depth) if there are none.
    """
    store = node.replica.store
    reading = _READ.get()
    known = {} if reading is None or may_lag else reading.spending
    subtrees = (worknode_id, *ancestors_of(store, worknode_id))
    for subtree in subtrees:
        if subtree not in known and (budget := budget_of(store, subtree)) is not None:
            now_ms = node.now().wall_ms
            known[subtree] = _ledger(node).spending(subtree, budget, now_ms, may_lag=may_lag)
    return [known[subtree] for subtree in subtrees if subtree in known]


def all_spending(node: Node, *, may_lag: bool = False) -> list[Spending]:
    """Return the current use of each budget, except those of finished and archived items."""
    subtrees = node.tasks.budgeted()
    return [
        spending
        for subtree in subtrees
        for spending in spending_on(node, subtree, may_lag=may_lag)
        if spending.subtree == subtree
    ]


@define(eq=False)
class _Window:
    """A running total of the agent runs, LLM tokens and cost in one subtree since `since_ms`."""

    subtree: WorknodeId
    period_s: int | None
    since_ms: int = -1
    #: None if it has to be added up again.
    used: Amounts | None = None
    last_known: Spending | None = None

    def contains(self, store: Store, node: WorknodeId, scope: WorknodeId | None) -> bool:
        return node == self.subtree or (scope is not None and is_within(store, scope, self.subtree))

    def add(self, amounts: Iterable[int], sign: int) -> None:
        if self.used is not None:
            pairs = zip(self.used, amounts, strict=True)
            self.used = Amounts(*(used + sign * int(amount) for used, amount in pairs))

    def add_runs(self, runs: Iterable[Spent], sign: int) -> None:
        for run in runs:
            if run.at_ms > self.since_ms:
                estimate = (
                    run.estimated_micros or 0,
                    run.is_unpriced and run.estimated_micros is not None,
                )
                self.add((1, run.tokens, run.cost_micros, run.is_unpriced, *estimate), sign)

    def add_period(self, index: Index, after_ms: int, until_ms: int, sign: int) -> None:
        for scope, is_root, *amounts in index.rows(_SUMS, self.subtree, after_ms, until_ms):
            if is_root or (scope and is_within(index.node.replica.store, scope, self.subtree)):
                self.add(amounts, sign)


class _Ledger:
    """Running totals of spending per budget, updated as the node's task index changes."""

    def __init__(self, index: Index) -> None:
        self.windows: dict[WorknodeId, _Window] = {}
        self._index = index
        self._generation = index.generation
        index.observers.append(self._observe)

    def spending(
        self, subtree: WorknodeId, budget: Budget, now_ms: int, *, may_lag: bool
    ) -> Spending:
        window = self.windows.get(subtree)
        if window is None or window.period_s != budget.period_s:
            window = self.windows[subtree] = _Window(subtree, budget.period_s)
        since_ms = -1 if budget.period_s is None else max(-1, now_ms - 1_000 * budget.period_s)
        # The index may reset twice: for a damaged file, and then if the new file is unwritable.
        for _ in range(2):
            with suppress(IndexReset):
                return self._spending(window, budget, since_ms, may_lag=may_lag)
        return self._spending(window, budget, since_ms, may_lag=may_lag)

    def _spending(
        self, window: _Window, budget: Budget, since_ms: int, *, may_lag: bool
    ) -> Spending:
        index = self._index
        is_known = window.used is not None and self._generation == index.generation
        # Running totals are added to what the log has, so the index must have all of that.
        may_lag = may_lag and is_known and not budget.is_hard
        if index.covers(since_ms, may_lag=may_lag):
            spending = self._exact(window, budget, since_ms)
            # The shares of machines that are apart may have needed an earlier period.
            if not index.is_cover_pending:
                window.last_known = spending
                return spending
        known = window.last_known
        if known is None or known.budget != budget:
            known = Spending(window.subtree, budget, known.used if known else Amounts())
        return evolve(known, is_provisional=True)

    def _exact(self, window: _Window, budget: Budget, since_ms: int) -> Spending:
        node = self._index.node
        subtree = window.subtree
        used = self._used(window, since_ms)
        used = used.plus(PrunedSpending.of(node).used(subtree, since_ms))
        if not budget.is_hard:
            return Spending(subtree, budget, used)
        more = [
            it for it in unlogged(node, since_ms) if is_within(node.replica.store, it.task, subtree)
        ]
        used = used._replace(
            tokens=used.tokens + sum(it.tokens for it in more),
            estimated_micros=used.estimated_micros + sum(it.cost_micros for it in more),
        )
        notes = BudgetShares.of(node)
        freed = partial(self._freed_since, window)
        shares = notes.out_of_reach(
            subtree, budget.limits, used.by_unit(is_hard=True), since_ms, freed
        )
        return Spending(subtree, budget, used, shares, notes.is_cut_off())

    def _freed_since(self, window: _Window, at_ms: int) -> dict[str, int]:
        """Return what was within the budget's period at *at_ms*, and has left it since."""
        past = evolve(window, used=Amounts())
        if window.period_s and self._index.covers(at_ms - 1_000 * window.period_s):
            past.add_period(self._index, at_ms - 1_000 * window.period_s, window.since_ms, 1)
            pruned = partial(PrunedSpending.of(self._index.node).used, window.subtree)
            past.add(pruned(min(at_ms - 1_000 * window.period_s, window.since_ms)), 1)
            past.add(pruned(window.since_ms), -1)
        return (past.used or Amounts()).by_unit(is_hard=True)

    def _used(self, window: _Window, since_ms: int) -> Amounts:
        index = self._index
        if self._generation != index.generation:
            self._generation = index.generation
            self._invalidate()
        if window.used is None:
            window.used = Amounts()
            window.since_ms = since_ms
            window.add_period(index, since_ms, INT_MAX, 1)
        elif since_ms > window.since_ms:
            window.add_period(index, window.since_ms, since_ms, -1)
            window.since_ms = since_ms
        return window.used

    def _invalidate(self) -> None:
        for window in self.windows.values():
            window.used = None

    def _observe(self, node: WorknodeId, item: Item, previous: Previous | None) -> None:
        store = self._index.node.replica.store
        before = item.scope if previous is None else previous.scope
        # An archived task counts where it was, so its spending moves with its former parent.
        if before != item.scope and (store.tree.family(node) or store.tree.family(TRASH)):
            self._invalidate()
        old, new = previous.spent if previous else [], spent_by(item.runs)
        for window in self.windows.values() if old != new or before != item.scope else ():
            if old and window.contains(store, node, before):
                window.add_runs(old, -1)
            if new and window.contains(store, node, item.scope):
                window.add_runs(new, 1)


def _ledger(node: Node) -> _Ledger:
    return node.services.get(_Ledger, lambda: _Ledger(index_of(node)))
