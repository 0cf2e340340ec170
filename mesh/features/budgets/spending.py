"""
Budgets and what has been spent against them.

A budget limits the runs, tokens or money of a subtree within a rolling period. The children of its
tasks count too, wherever they lie (`mesh.worknode.items.task_families`). Spending is derived
from the claims and usage reports in the replica, so every node computes it for itself. It is added
up from the index when a budget is first needed or a subtree moves, and then follows the index's
changes. A tenant without a budget of its own has the one that its swarm gives each tenant. Archived
and pruned tasks still count. While the index lacks much of the period, the last known spending
stands in for it (`mesh.operations.provisional`).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from itertools import chain
from typing import Final

from attrs import evolve

from capability.ids import TRASH, WorknodeId
from crdt.classes import define, field, statically_frozen
from crdt.codec import INT_MAX
from mesh.features.budgets import budget_registers
from mesh.features.budgets.budget_registers import (
    PERIOD,
    Settings,
    is_marked_hard,
    per_task_micros,
    settings_of,
    tenant_settings_of,
)
from mesh.features.budgets.budget_shares import BudgetShares, Share
from mesh.features.budgets.pruned_spending import Amounts, PrunedSpending
from mesh.features.budgets.running_totals import unlogged
from mesh.features.index.items import Item
from mesh.features.index.service import Index, index_of
from mesh.features.index.spent import Spent, SpentChange
from mesh.features.index.tables import Previous
from mesh.features.splits.majority import sole_spender
from mesh.node.node import Node
from mesh.replica.pruning.choice import is_task
from mesh.storage.index_file import IndexReset
from mesh.worknode.items.declared import limits_over
from mesh.worknode.items.task_families import (
    IsSpared,
    charged_items,
    charged_through,
    counting_items,
    limits_of_callers,
    members_below,
    payer_of,
    with_payers,
)
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.state.inheritance import per_parent
from mesh.worknode.state.store import Store
from mesh.worknode.swarms.tenants import swarm_of

#: The share of a limit at which people are warned.
WARNING_SHARE: Final = 0.8
UNITS: Final = budget_registers.UNITS
_NOTHING: Final = Amounts()
_OLDEST: Final = "SELECT min(at_ms) FROM spent WHERE at_ms > ?"
_SUMS: Final = """
    SELECT scope, payer, task = ?, count(*), total(tokens), total(cost), total(unpriced),
        total(estimated), total(unpriced AND estimated IS NOT NULL)
    FROM spent WHERE at_ms > ? AND at_ms <= ? GROUP BY 1, 2, 3
"""
#: Runs with the same scope and payer count in the same totals, unless they are a window's own.
type _Group = tuple[WorknodeId | None, WorknodeId | None, bool]


@statically_frozen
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
    #: What one task may cost below a hard budget; 0 for no limit.
    per_task_micros: int = 0
    #: Whether a task's children count towards that.
    counts_children: bool = False
    #: Whether what is left is divided among machines that are apart. That takes a note on each
    #: machine every few seconds, so a tenant's budget has shares only if it is itself marked hard.
    has_shares: bool = False

    @classmethod
    def of(cls, settings: Settings) -> Budget:
        runs, tokens, cost_micros = map(settings.get, UNITS)
        return cls(settings[PERIOD], runs, tokens, cost_micros)

    @property
    def limits(self) -> dict[str, int]:
        """The limits that are set, by unit."""
        return {unit: limit for unit in UNITS if (limit := getattr(self, unit)) is not None}


@statically_frozen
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
        used = self.used.by_unit()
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
        return self.used.unpriced_runs - self.used.estimated_runs


#: What a `one_reading` block has read, by subtree.
_READ: Final[ContextVar[dict[WorknodeId, Spending] | None]] = ContextVar("read", default=None)


@contextmanager
def one_reading() -> Iterator[None]:
    """
    Read each budget only once within a block, which must neither await nor write.

    A reading of a hard budget costs O(machines), and each running task needs several.
    """
    outer = _READ.get()
    token = _READ.set({} if outer is None else outer)
    try:
        yield
    finally:
        _READ.reset(token)


def budget_of(store: Store, subtree: WorknodeId) -> Budget | None:
    """Return the budget of *subtree* itself, which a tenant may have from its swarm."""
    swarm = swarm_of(store, subtree)
    inherited = None if swarm is None else tenant_budget_of(store, swarm)
    if (settings := settings_of(store, subtree)) is None:
        return inherited
    own = Budget.of(settings)
    if is_marked_hard(store, subtree):
        per_task = per_task_micros(store, subtree)
        own = evolve(
            own,
            is_hard=True,
            per_task_micros=per_task,
            counts_children=bool(per_task) and budget_registers.counts_children(store, subtree),
            has_shares=True,
        )
    if inherited is not None and inherited.is_hard:
        source = own if own.per_task_micros else inherited
        own = evolve(
            own,
            is_hard=True,
            per_task_micros=source.per_task_micros,
            counts_children=source.counts_children,
        )
    return own


def _with_subtree(store: Store, subtree: WorknodeId) -> tuple[WorknodeId, Budget] | None:
    budget = budget_of(store, subtree)
    return None if budget is None else (subtree, budget)


def _budgets_over(
    store: Store, item: WorknodeId, is_spared: IsSpared | None = None
) -> list[tuple[WorknodeId, Budget]]:
    """Return the budgets that hold *item* back, with their subtrees, its own ancestors' first."""
    own = limits_over(store, item, _with_subtree)
    of_callers = limits_of_callers(store, item, _with_subtree, is_spared)
    return [*own, *of_callers] if of_callers else own


@per_parent
def tenant_budget_of(store: Store, swarm: WorknodeId) -> Budget | None:
    """Return the budget that *swarm* gives each of its tenants."""
    if (stored := tenant_settings_of(store, swarm)) is None:
        return None
    return evolve(
        Budget.of(stored.settings),
        is_hard=stored.is_hard,
        per_task_micros=stored.per_task_micros,
        counts_children=stored.counts_children,
    )


def has_budget(store: Store, item: WorknodeId) -> bool:
    """Return whether any budget counts the runs of *item*."""
    if limits_over(store, item, _with_subtree):
        return True
    return any(budget_of(store, it) for it in charged_through(store, payer_of(store, item)))


def is_hard(store: Store, item: WorknodeId) -> bool:
    """Return whether a hard budget covers *item*."""
    return any(budget.is_hard for _, budget in _budgets_over(store, item))


def hard_budgets(node: Node) -> list[WorknodeId]:
    """Return the items on which a hard budget is set, except finished and archived ones."""
    return sorted(node.tasks.settings.hard_budgeted())


def has_hard_budgets(node: Node) -> bool:
    return any(node.tasks.settings.hard_budgeted())


def spending_on(node: Node, worknode_id: WorknodeId, *, may_lag: bool = False) -> list[Spending]:
    """
    Return the budgets of an item, its ancestors and its callers with their use, nearest first.

    With *may_lag*, the runs of the last few seconds may be missing, as for `lagging_index`.
    Cost: O(depth) if there are none.
    """
    is_spared = node.tasks.endings.awaits_hook
    if not (budgets := _budgets_over(node.replica.store, worknode_id, is_spared)):
        return []
    reading = _READ.get()
    known = {} if reading is None or may_lag else reading
    for subtree, budget in budgets:
        if subtree not in known:
            now_ms = node.now().wall_ms
            known[subtree] = _ledger(node).spending(subtree, budget, now_ms, may_lag=may_lag)
    return [known[subtree] for subtree, _ in budgets]


def hard_spending(node: Node, task: WorknodeId) -> list[Spending]:
    budgets = spending_on(node, task) if is_hard(node.replica.store, task) else ()
    return [spending for spending in budgets if spending.budget.is_hard]


def used_outside(node: Node, spending: Spending, items: Iterable[WorknodeId]) -> dict[str, int]:
    """Return what is used or set aside of a hard budget, without the runs below *items*."""
    unshared = evolve(spending.budget, has_shares=False)
    now_ms = node.now().wall_ms
    inside = [_ledger(node).spending(it, unshared, now_ms, may_lag=False).used for it in items]
    outside = {}
    for unit, used in spending.used.by_unit().items():
        set_aside = sum(share.amounts.get(unit, 0) for share in spending.shares)
        outside[unit] = max(0, used - sum(it.by_unit()[unit] for it in inside)) + set_aside
    return outside


def notable_spending(node: Node, *, may_lag: bool = False) -> list[Spending]:
    """
    Return the budgets that are nearly used up, or that miss the cost of some runs.

    Those of tenants and of ended items are left out. A budget that was not notable at the last call
    is read again only if something has happened to it, so idle budgets cost next to nothing.
    """
    if not (subtrees := node.tasks.settings.budgeted()):
        return []
    store = node.replica.store
    now_ms = node.now().wall_ms
    ledger = _ledger(node)
    calm = ledger.calm_budgets(may_lag=may_lag)
    notable = []
    for subtree in subtrees:
        if subtree in calm or node.tasks.containers.tenant_of(subtree) is not None:
            continue
        budget = budget_of(store, subtree)
        spending = budget and ledger.spending(subtree, budget, now_ms, may_lag=may_lag)
        if spending and (spending.taken() >= WARNING_SHARE or spending.unpriced_runs):
            notable.append(spending)
        elif not (spending and spending.is_provisional):
            calm.add(subtree)
    return notable


def tenants_at_budget(node: Node, swarm: WorknodeId) -> set[WorknodeId]:
    """
    Return the tenants of *swarm* that have used up their budgets.

    For a tenant with the inherited budget, what its runs have not logged yet is left out. Cost:
    microseconds a tenant.
    """
    backlog = node.tasks
    own = {it for it in backlog.settings.budgeted() if node.replica.store.parent(it) == swarm}
    own = {
        it for it in own if backlog.containers.is_tenant(it) and settings_of(node.replica.store, it)
    }
    found = {tenant for tenant in own if spending_on(node, tenant)[0].is_exhausted}
    if (budget := tenant_budget_of(node.replica.store, swarm)) is None:
        return found
    used = _ledger(node).used_within(budget.period_s)
    limits = budget.limits.items()
    for tenant in set(backlog.containers.tenants_of(swarm)) - own:
        amounts = used(tenant).by_unit()
        if any(amounts[unit] >= limit for unit, limit in limits):
            found.add(tenant)
    return found


def used_between(node: Node, after_ms: int, until_ms: int) -> dict[WorknodeId, Amounts]:
    """Return what the indexed runs of a period have used, for each container above them."""
    used: dict[WorknodeId, Amounts] = {}
    _Window(None, None, used=used).add_period(index_of(node), after_ms, until_ms, 1)
    return used


@define(eq=False)
class _Window:
    """
    The running totals of one rolling period, since `since_ms`.

    One window serves all containers whose budgets have its period, so that ten thousand tenants
    cost one query. Totals for every task would be too many, so a task with a budget has a window of
    its own.
    """

    period_s: int | None
    task: WorknodeId | None
    since_ms: int = -1
    #: By subtree, if it has used anything. None if all has to be added up again.
    used: dict[WorknodeId, Amounts] | None = None
    #: No run in the totals is older, so none leaves them before `since_ms` has reached this.
    oldest_ms: int = -1
    #: The payers that had not arrived here when their children's runs were added.
    missing: set[WorknodeId] = field(factory=set)

    def start_ms(self, now_ms: int) -> int:
        return -1 if self.period_s is None else max(-1, now_ms - 1_000 * self.period_s)

    def _subtrees(
        self, store: Store, scope: WorknodeId | None, payer: WorknodeId | None, *, is_own: bool
    ) -> list[WorknodeId]:
        """Return the totals that count the runs of a task, which *is_own* if it is `task`."""
        if payer is not None:
            self.missing.update(it for it in with_payers(store, payer) if not store.exists(it))
        above = counting_items(store, scope, payer)
        if self.task is None:
            return [item for item in above if not is_task(store, item)]
        return [self.task] if is_own or self.task in above else []

    def _add(self, subtrees: list[WorknodeId], amounts: Iterable[int], sign: int) -> None:
        if self.used is None:
            return
        change = Amounts(*(sign * int(amount) for amount in amounts))
        for subtree in subtrees:
            self.used[subtree] = self.used.get(subtree, _NOTHING).plus(change)
            if self.used[subtree] == _NOTHING:
                del self.used[subtree]

    def add_runs(self, store: Store, runs: Iterable[Spent], sign: int) -> None:
        """Add or subtract *runs*. Their ancestors are looked up once for each parent."""
        groups = defaultdict[_Group, list[tuple[int, ...]]](list)
        for run in runs if self.used is not None else ():
            if run.at_ms > self.since_ms:
                self.oldest_ms = min(self.oldest_ms, run.at_ms)
                is_estimated = run.is_unpriced and run.estimated_micros is not None
                estimate = run.estimated_micros or 0, is_estimated
                amounts = 1, run.tokens, run.cost_micros, run.is_unpriced, *estimate
                groups[run.scope, run.payer, run.task == self.task].append(amounts)
        for (scope, payer, is_own), rows in groups.items():
            subtrees = self._subtrees(store, scope, payer, is_own=is_own)
            self._add(subtrees, map(sum, zip(*rows, strict=True)), sign)

    def add_period(self, index: Index, after_ms: int, until_ms: int, sign: int) -> None:
        store = index.node.replica.store
        for scope, payer, is_own, *amounts in index.rows(_SUMS, self.task, after_ms, until_ms):
            self._add(self._subtrees(store, scope, payer, is_own=is_own), amounts, sign)


class _Ledger:
    """Running totals of spending per budget, updated as the node's task index changes."""

    def __init__(self, index: Index) -> None:
        self._windows: dict[tuple[int | None, WorknodeId | None], _Window] = {}
        self._last_known: dict[WorknodeId, Spending] = {}
        self._calm: set[WorknodeId] = set()
        self._feed = ChangeFeed()
        self._index = index
        self._generation = index.generation
        index.observers.append(self._observe_place)
        index.run_observers.append(self._observe_runs)

    def calm_budgets(self, *, may_lag: bool) -> set[WorknodeId]:
        """Return the set of budgets that `notable_spending` may skip. The caller adds to it."""
        node = self._index.node
        store = node.replica.store
        is_known = False
        with suppress(IndexReset):
            is_known = self._index.covers(node.now().wall_ms, may_lag=may_lag)
        is_new = self._feed.attach(store, rarely=True) or self._generation != self._index.generation
        if is_new or not is_known or BudgetShares.of(node).is_anybody_apart():
            self._calm.clear()
        if self._calm:
            self._calm -= node.tasks.settings.budgeted_in_use()
        # What a routine task spends reaches `_observe_runs`.
        for item in store.notable(self._feed.changed) if self._calm else ():
            self._calm.difference_update(lineage(store, item))
        self._feed.changed.clear()
        return self._calm

    def spending(
        self, subtree: WorknodeId, budget: Budget, now_ms: int, *, may_lag: bool
    ) -> Spending:
        task = subtree if is_task(self._index.node.replica.store, subtree) else None
        window = self._window(budget.period_s, task)
        since_ms = window.start_ms(now_ms)
        read = partial(self._spending, subtree, window, budget, since_ms, may_lag=may_lag)
        # The index may reset twice: for a damaged file, and then if the new file is unwritable.
        for _ in range(2):
            with suppress(IndexReset):
                return read()
        return read()

    def used_within(self, period_s: int | None) -> Callable[[WorknodeId], Amounts]:
        """Return what each container has logged in a period; nothing until that is known."""
        node = self._index.node
        window = self._window(period_s, None)
        since_ms = window.start_ms(node.now().wall_ms)
        used: dict[WorknodeId, Amounts] = {}
        with suppress(IndexReset):
            used = self._used(window, since_ms) if self._index.covers(since_ms) else {}
        if node.replica.store.manifest is None:
            return lambda item: used.get(item, _NOTHING)
        pruned = PrunedSpending.of(node)
        return lambda item: used.get(item, _NOTHING).plus(pruned.used(item, since_ms))

    def _window(self, period_s: int | None, task: WorknodeId | None) -> _Window:
        if (period_s, task) not in self._windows:
            self._windows[period_s, task] = _Window(period_s, task)
        return self._windows[period_s, task]

    def _spending(
        self, subtree: WorknodeId, window: _Window, budget: Budget, since_ms: int, *, may_lag: bool
    ) -> Spending:
        index = self._index
        is_known = window.used is not None and self._generation == index.generation
        # Running totals are added to what the log has, so the index must have all of that.
        may_lag = may_lag and is_known and not budget.is_hard
        if index.covers(since_ms, may_lag=may_lag):
            spending = self._exact(subtree, window, budget, since_ms)
            # The shares of machines that are apart may have needed an earlier period.
            if not index.is_cover_pending:
                self._last_known[subtree] = spending
                return spending
        known = self._last_known.get(subtree)
        if known is None or known.budget.period_s != budget.period_s:
            known = Spending(subtree, budget, _NOTHING)
        elif known.budget != budget:
            known = Spending(subtree, budget, known.used)
        return evolve(known, is_provisional=True)

    def _exact(
        self, subtree: WorknodeId, window: _Window, budget: Budget, since_ms: int
    ) -> Spending:
        node = self._index.node
        used = self._used(window, since_ms).get(subtree, _NOTHING)
        used = used.plus(PrunedSpending.of(node).used(subtree, since_ms))
        if not budget.is_hard:
            return Spending(subtree, budget, used)
        store = node.replica.store
        more = [it for it in unlogged(node, since_ms) if subtree in charged_items(store, it.task)]
        used = used._replace(
            tokens=used.tokens + sum(it.tokens for it in more),
            estimated_micros=used.estimated_micros + sum(it.cost_micros for it in more),
        )
        if not budget.has_shares or sole_spender(node, subtree) is not None:
            return Spending(subtree, budget, used)
        notes = BudgetShares.of(node)
        freed = partial(self._freed_since, subtree, window)
        shares = notes.out_of_reach(subtree, budget.limits, used.by_unit(), since_ms, freed)
        return Spending(subtree, budget, used, shares, notes.is_cut_off())

    def _freed_since(self, subtree: WorknodeId, window: _Window, at_ms: int) -> dict[str, int]:
        """Return what was within the budget's period at *at_ms*, and has left it since."""
        freed = _NOTHING
        if window.period_s and self._index.covers(began_ms := at_ms - 1_000 * window.period_s):
            totals: dict[WorknodeId, Amounts] = {}
            evolve(window, used=totals).add_period(self._index, began_ms, window.since_ms, 1)
            pruned = partial(PrunedSpending.of(self._index.node).used, subtree)
            freed = totals.get(subtree, _NOTHING).plus(pruned(min(began_ms, window.since_ms)))
            freed = freed.plus(Amounts(*(-amount for amount in pruned(window.since_ms))))
        return freed.by_unit()

    def _used(self, window: _Window, since_ms: int) -> dict[WorknodeId, Amounts]:
        index = self._index
        if self._generation != index.generation:
            self._generation = index.generation
            self._invalidate()
        if window.missing and any(map(index.node.replica.store.exists, window.missing)):
            self._invalidate()
        if window.used is None:
            window.used = {}
            window.since_ms = since_ms
            window.oldest_ms = -1
            window.add_period(index, since_ms, INT_MAX, 1)
        elif since_ms > window.since_ms:
            if since_ms >= window.oldest_ms:
                window.add_period(index, window.since_ms, since_ms, -1)
                [(oldest_ms,)] = index.rows(_OLDEST, since_ms)
                window.oldest_ms = INT_MAX if oldest_ms is None else oldest_ms
            window.since_ms = since_ms
        return window.used

    def _invalidate(self) -> None:
        self._calm.clear()
        for window in self._windows.values():
            window.used = None
            window.missing.clear()

    def _observe_place(self, node: WorknodeId, item: Item, previous: Previous | None) -> None:
        if previous is None or previous.scope == item.scope:
            return
        store = self._index.node.replica.store
        tree = store.tree
        # An archived task counts where it was, so its spending moves with its former parent.
        if tree.family(node) or tree.family(TRASH) or any(members_below(store, [node])):
            self._invalidate()

    def _observe_runs(self, changes: list[SpentChange]) -> None:
        store = self._index.node.replica.store
        old = [run for change in changes if change.old != change.new for run in change.old]
        new = [run for change in changes if change.old != change.new for run in change.new]
        if self._calm:
            self._calm.difference_update(run.task for run in chain(old, new))
            for scope, payer in {(run.scope, run.payer) for run in chain(old, new)}:
                self._calm.difference_update(counting_items(store, scope, payer))
        for change in changes:
            # Machines that were apart have each created a keyed child, for different callers.
            if change.old and change.new and change.old[0].payer != change.new[0].payer:
                self._invalidate()
        for window in self._windows.values():
            window.add_runs(store, old, -1)
            window.add_runs(store, new, 1)


def _ledger(node: Node) -> _Ledger:
    return node.services.get(_Ledger, lambda: _Ledger(index_of(node)))
