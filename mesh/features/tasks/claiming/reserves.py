"""
Reserves: below a hard budget, a Python run starts only if it and the running ones can finish.

A handler that is stopped loses what it has paid for since its last step. If all jobs started
together, they would use the budget up together, and finish nothing. So each run reserves what its
handler is expected to use (`mesh.features.budgets.run_costs`), less what it has used.

Coding agents and commands reserve nothing, since they resume where they were stopped. Nothing is
stored: each node derives the reserves from the claims that it knows. All amounts here are fractions
of a limit.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from crdt.classes import define, field
from crdt.hlc import milliseconds
from mesh.features.agents.usage import counted_runs
from mesh.features.budgets.budget_shares import is_near
from mesh.features.budgets.run_costs import Expected, RunCosts, Use, handler_for
from mesh.features.budgets.running_totals import RunningTotals
from mesh.features.budgets.spending import Spending, hard_spending, one_reading, spending_on
from mesh.node.node import Node
from mesh.worknode.items.task_families import charged_items
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.resumption.steps import has_steps
lazy from mesh.features.tasks.batches.mapped_tasks import open_children_on
lazy from mesh.features.tasks.steering.instructions import is_handlers

#: What a run is assumed to use until one of its handler has ended, and the most of a limit that
#: this may be. Guesses.
ASSUMED: Final = Use(tokens=300_000, cost_micros=1_000_000)
ASSUMED_MAX: Final = 0.2
#: A new run needs no more than this, so that one costly run cannot stop a handler for ever.
NEEDED_MAX: Final = 0.25
#: But a task without stored steps needs what a typical run has used, up to this.
TYPICAL_MAX: Final = 0.75
#: A run that has spent nothing for this long may be waiting for another task. A guess.
QUIET_MS: Final = 600_000
#: How many of the tasks below an item are read to tell whether they all lack room. A guess.
LOOKED_AT_MAX: Final = 32
#: Above the rounding errors of a sum of fractions.
_EPSILON: Final = 1e-9
_TOO_LITTLE: Final = "could not finish with what is left of the budget of"
_RESERVED: Final = "waits for running tasks, which may need what is left of the budget of"
_AFTER_CHILDREN: Final = "was stopped, and goes on after its children, which share the budget of"


class Lack(NamedTuple):
    """
    Why a task does not start, although its budget is not used up.

    Attributes:
        needed: The part of the budget that must be left for it.
        is_lasting: Whether it would lack room even if nothing were running.
        is_for_children: Whether it is a parent that lets its children go first.
    """

    spending: Spending
    needed: float
    is_lasting: bool
    is_for_children: bool = False

    @property
    def obstacle(self) -> Obstacle:
        on = (self.spending.subtree,)
        if self.is_lasting:
            return Obstacle(WaitReason.BUDGET, _TOO_LITTLE, on)
        return Obstacle(WaitReason.ROOM, _AFTER_CHILDREN if self.is_for_children else _RESERVED, on)


@define(eq=False)
class _Charged:
    """The items that count each claimed task, which are looked up once for each claim."""

    _items: dict[WorknodeId, list[WorknodeId]] = field(factory=dict)
    _tasks: defaultdict[WorknodeId, set[WorknodeId]] = field(factory=lambda: defaultdict(set))

    def below(self, node: Node, subtree: WorknodeId) -> set[WorknodeId]:
        """Return the tasks that are claimed, or are being claimed here, and count in *subtree*."""
        tasks = node.tasks
        current = {*tasks.claims.tasks(None), *tasks.promised, *tasks.claiming}
        for task in self._items.keys() - current:
            for item in self._items.pop(task):
                self._tasks[item].discard(task)
                if not self._tasks[item]:
                    del self._tasks[item]
        for task in current - self._items.keys():
            self._items[task] = charged_items(node.replica.store, task)
            for item in self._items[task]:
                self._tasks[item].add(task)
        return set(self._tasks.get(subtree, ()))


@define(eq=False)
class Reserves:
    """
    Decides which Python runs have room at this moment. Do not keep it across an await.

    Attributes:
        leaving: A running task that is to count as ended.
        is_for_loop: Whether a Python loop asks, so that the task's handler is sure to be one.
    """

    node: Node
    leaving: WorknodeId | None = None
    is_for_loop: bool = field(default=False, kw_only=True)
    _reserves: dict[tuple[WorknodeId, WorknodeId], tuple[float, bool]] = field(factory=dict)
    _first: dict[WorknodeId, WorknodeId | None] = field(factory=dict)
    _visited: set[WorknodeId] = field(factory=set)

    def lack(self, task: WorknodeId) -> Lack | None:
        """Return why a Python loop is not to start *task*. Cost: O(running tasks) near a limit."""
        budgets = hard_spending(self.node, task)
        row = self.node.tasks.row(task) if budgets else None
        if row is None or not row.is_task:
            return None
        if row.has_mapped and (lack := self._after_children(task, budgets)):
            return lack
        lacks = [lack for it in budgets if self._is_tight(it) and (lack := self._lack_in(task, it))]
        return max(lacks, key=lambda it: it.is_lasting, default=None)

    def is_overbooked(self, task: WorknodeId) -> bool:
        """Whether a new claim lacks room beside earlier ones, of which its node had not heard."""
        backlog = self.node.tasks

        def place(other: WorknodeId) -> tuple[float, WorknodeId]:
            claim = backlog.current_claim(other)
            return math.inf if claim is None else claim.hlc, other

        for spending in filter(self._is_tight, hard_spending(self.node, task)):
            earlier = [it for it in self._claimed(spending) if place(it) < place(task)]
            reserved = sum(self._reserves_of(earlier, task, spending))
            needed = self._needs(task, spending)[1]
            if reserved and needed and not self._fits(task, reserved + needed, spending):
                return not self.node.replica.store.worknodes[task].is_exclusive
        return False

    def lasting_lack(self, task: WorknodeId) -> Lack | None:
        lack = self.lack(task)
        return lack if lack and lack.is_lasting else None

    def lack_below(self, subtree: WorknodeId) -> Lack | None:
        """Return the least that is needed, if no ready task has room in the budget of *subtree*."""
        if not self.node.tasks.links.open_count(subtree):
            return None
        own = [it for it in spending_on(self.node, subtree)[:1] if it.subtree == subtree]
        if not (own and own[0].budget.is_hard and self.may_lack_for_long(own[0])):
            return None
        ready = self.node.tasks.search.ready(self.node.now().wall_ms, under=subtree)
        return self._common_lack(list(islice(ready, LOOKED_AT_MAX)), {subtree})

    def lack_of_children(self, task: WorknodeId) -> Lack | None:
        """Return why none of the children for which a running task waits can go on."""
        budgets = [it for it in hard_spending(self.node, task) if self.may_lack_for_long(it)]
        children = open_children_on(self.node, task) if budgets else []
        if any(map(self.node.tasks.current_claim, map(self.node.tasks.current, children))):
            return None
        return self._common_lack(self._ready(children), {it.subtree for it in budgets})

    def may_lack_for_long(self, spending: Spending) -> bool:
        """Whether so little is left that some task could have a lasting lack. Cost: O(1)."""
        most = min(RunCosts.of(self.node).ceiling.part_of(spending.budget), TYPICAL_MAX)
        return most > _room(spending)

    def has_just_fitted(self, task: WorknodeId, spending: Spending) -> bool:
        """Whether a run has met the limit exactly with all that it was expected to use."""
        expected = self._expected(task) if _room(spending) == 0 else None
        if expected is None or not any(expected.likely):
            return False
        runs = counted_runs(self.node.replica, task)
        return bool(runs) and Use.of(runs[-1].reported) == expected.likely

    def _common_lack(self, tasks: Iterable[WorknodeId], budgets: set[WorknodeId]) -> Lack | None:
        lacks = []
        with one_reading():
            for task in tasks:
                lack = self.lasting_lack(task)
                if lack is None or lack.spending.subtree not in budgets:
                    return None
                lacks.append(lack)
        return min(lacks, key=lambda it: it.needed, default=None)

    def _ready(self, tasks: Iterable[WorknodeId]) -> list[WorknodeId]:
        backlog = self.node.tasks
        now_ms = self.node.now().wall_ms
        ready = (
            it for it in map(backlog.current, tasks) if backlog.stage(it, now_ms) is Stage.READY
        )
        return list(islice(ready, LOOKED_AT_MAX))

    def _after_children(self, task: WorknodeId, budgets: list[Spending]) -> Lack | None:
        """A stopped parent would pay for its beginning again, only to wait and be stopped again."""
        runs = counted_runs(self.node.replica, task)
        # Keys can make two tasks each other's child.
        if not (runs and runs[-1].reported.stopped) or task in self._visited:
            return None
        if not (children := self._ready(open_children_on(self.node, task))):
            return None
        self._visited.add(task)
        lasting = self._common_lack(children, {it.subtree for it in budgets})
        self._visited.remove(task)
        return lasting or Lack(budgets[0], 0, is_lasting=False, is_for_children=True)

    def _is_tight(self, spending: Spending) -> bool:
        """Whether any task could lack room. Cost: O(machines)."""
        tasks = self.node.tasks
        claimed = sum(map(tasks.claims.count, tasks.holders()))
        # One more for the new task, and one for a task that is ahead of it.
        runs = claimed + len(tasks.promised) + len(tasks.claiming) + 2
        most = max(_assumed(spending), RunCosts.of(self.node).ceiling.part_of(spending.budget))
        return most > 0 and runs * most >= _room(spending)

    def _lack_in(self, task: WorknodeId, spending: Spending) -> Lack | None:
        # An exclusive task is never stopped.
        if self.node.replica.store.worknodes[task].is_exclusive:
            return None
        alone, beside_others = self._needs(task, spending)
        if alone > _room(spending) + _EPSILON:
            return Lack(spending, alone, is_lasting=True)
        if not beside_others:
            return None
        others = self._claimed(spending) - {task, self.leaving}
        if not (reserved := sum(self._reserves_of(others, task, spending))):
            return None
        if (ahead := self._need_ahead(task, spending)) > beside_others:
            reserved += ahead
        has_room = self._fits(task, reserved + beside_others, spending)
        return None if has_room else Lack(spending, alone, is_lasting=False)

    def _fits(self, task: WorknodeId, needed: float, spending: Spending) -> bool:
        # A guess must leave room to spare, since the `spend` that reaches the limit raises.
        return needed <= _room(spending) + (_EPSILON if self._expected(task) else -_EPSILON)

    def _expected(self, task: WorknodeId) -> Expected | None:
        return RunCosts.of(self.node).expected(handler_for(self.node.replica.store, task))

    def _needs(self, task: WorknodeId, spending: Spending) -> tuple[float, float]:
        """Return what must be left for a new run: if it is the only one, and beside others."""
        budget = spending.budget
        if (expected := self._expected(task)) is None:
            # One run always starts, or its cost would never become known.
            return 0, _assumed(spending)
        can_resume = has_steps(self.node.replica.store, task)
        typical = 0 if can_resume else min(expected.typical.part_of(budget), TYPICAL_MAX)
        beside_others = max(typical, min(expected.highest.part_of(budget), NEEDED_MAX))
        # Without a period, what is left now is all that there will be.
        if not budget.period_s:
            return typical, beside_others
        # One tenant's endless loop must not cost each other tenant a quarter of its budget.
        return max(typical, min(expected.likely.part_of(budget), NEEDED_MAX)), beside_others

    def _need_ahead(self, task: WorknodeId, spending: Spending) -> float:
        """Return what the most urgent task needs, which cheaper ones must not keep from it."""
        subtree = spending.subtree
        if subtree not in self._first:
            ready = self.node.tasks.search.ready(self.node.now().wall_ms, under=subtree)
            self._first[subtree] = next(ready, None)
        first = self._first[subtree]
        if first is None or first == task or first in self.node.tasks.promised:
            return 0
        needed = self._needs(first, spending)[1] if self._expected(first) else 0
        return needed if needed <= _room(spending) else 0

    def _claimed(self, spending: Spending) -> set[WorknodeId]:
        return self.node.services.get(_Charged).below(self.node, spending.subtree)

    def _reserves_of(
        self, others: Iterable[WorknodeId], task: WorknodeId, spending: Spending
    ) -> Iterator[float]:
        """Yield what the runs of *others* still reserve, when *task* is to start."""
        store = self.node.replica.store
        handler = handler_for(store, task)
        for other in others:
            key = other, spending.subtree
            if key not in self._reserves:
                self._reserves[key] = self._reserve(other, spending)
            reserve, is_pythons = self._reserves[key]
            # A loop is marked as one only after its first claims.
            if is_pythons or (self.is_for_loop and handler_for(store, other) == handler):
                yield reserve

    def _reserve(self, task: WorknodeId, spending: Spending) -> tuple[float, bool]:
        """Return what a run reserves if it is a Python loop's, and whether that is certain."""
        node = self.node
        if (row := node.tasks.row(task)) is None or not row.is_task:
            return 0, True
        expected = self._expected(task)
        whole = expected.highest.part_of(spending.budget) if expected else _assumed(spending)
        is_pythons = bool(expected or row.handler)
        claim = row.holder
        if claim is None or not whole or task in node.tasks.promised:
            return whole, is_pythons
        author = node.replica.author_of(claim.at)
        # A machine that is apart has its budget share instead.
        if author != node.node_key and not is_near(node, author):
            return 0, True
        used = node.services.get(RunningTotals).logged(node, task, author, claim.attempt)
        is_quiet = node.now().wall_ms >= max(used.at_ms, milliseconds(claim.hlc)) + QUIET_MS
        # A waiting parent reserves nothing, or its children could wait for it.
        if is_quiet or (row.has_mapped and open_children_on(node, task)):
            return 0, True
        left = max(0, whole - Use.of(used).part_of(spending.budget))
        return left, is_pythons or is_handlers(node.replica, claim)


def _room(spending: Spending) -> float:
    return 1 - spending.taken(counts_runs=False)


def _assumed(spending: Spending) -> float:
    return min(ASSUMED.part_of(spending.budget), ASSUMED_MAX)
