"""The search for the tasks that a caller is to claim next."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cache, partial
from typing import NamedTuple

from attrs import evolve

from capability.ids import WorknodeId
from crdt.classes import define
from mesh.features.budgets.spending import has_hard_budgets, one_reading
from mesh.features.tasks.claiming.arbitration import TakenElsewhere
from mesh.features.tasks.claiming.eligibility import TaskFilter
from mesh.features.tasks.claiming.hard_budgets import is_costly
from mesh.features.tasks.claiming.precedence import awaits_its_machine, work_ahead
from mesh.features.tasks.claiming.ready import offers
from mesh.features.tasks.claiming.stacking import stackable
from mesh.operations.context import Context
from mesh.swarm.head_starts import HeadStarts
from mesh.swarm.offers import Choice, Offers

#: The filters to try in turn. The offers of each are built when they are first needed.
type _Passes = Sequence[tuple[TaskFilter, Callable[[], Offers]]]


class Selection(NamedTuple):
    """Tasks, best first, and the seconds to wait before claiming them or searching again."""

    tasks: list[WorknodeId]
    pause_s: float


@define(eq=False)
class Search:
    """
    What one caller searches for.

    Attributes:
        most: How many tasks it takes at once.
        will_retry: Whether the caller polls again if it gets nothing.
        is_stealing: Whether only the tasks of other regions are considered.
        head_starts: Set if the caller keeps looking while tasks are left to other nodes.
        left_to_regions: Returns the tasks of other regions with which the caller is not to help.
        on_selected: Is told of each task before the next is chosen.
    """

    context: Context
    task_filter: TaskFilter
    most: int = 1
    will_retry: bool = False
    is_stealing: bool = False
    head_starts: HeadStarts | None = None
    left_to_regions: Callable[[], Collection[WorknodeId]] = tuple
    on_selected: Callable[[WorknodeId], None] = lambda _: None

    def select(self) -> Selection:
        """Choose tasks that can share one claim. Each counts as taken while the next is chosen."""
        if self._is_in_vain():
            self.context.subtree(self.task_filter.under)  # It may be gone.
            return Selection([], 0.0)
        promised = self.context.node.tasks.promised
        tasks: list[WorknodeId] = []
        with one_reading():
            passes = [(it, cache(partial(self._offers, it))) for it in self._filters()]
            task, pause_s = self._next(passes)
            try:
                while task is not None and task not in promised:
                    tasks.append(task)
                    promised.add(task)
                    self.on_selected(task)
                    is_full = len(tasks) == self.most or pause_s or self._is_exclusive(task)
                    task = None if is_full else self._further(passes)
            finally:
                promised.difference_update(tasks)
        return Selection(tasks, pause_s)

    def _is_in_vain(self) -> bool:
        """Whether the backlog offers a loop nothing at all, which is quick to find out."""
        node = self.context.node
        if not self.task_filter.is_loop or self.task_filter.stack:
            return False
        node.tasks.advance(node.now().wall_ms)
        return not node.tasks.order.offered_max(node.node_key)

    def _is_exclusive(self, task: WorknodeId) -> bool:
        """The claim of an exclusive task waits for its voters, so no other shares it."""
        return self.context.node.replica.store.worknodes[task].is_exclusive

    def _further(self, passes: _Passes) -> WorknodeId | None:
        task, pause_s = self._next(passes)
        return None if task is None or pause_s or self._is_exclusive(task) else task

    def _next(self, passes: _Passes) -> Choice:
        for task_filter, available in passes:
            task, pause_s = self._best(task_filter, available())
            if task is not None or pause_s:
                return task, pause_s
        return None, 0.0

    def _filters(self) -> Iterator[TaskFilter]:
        """Yield the filters to try in turn. Below a hard budget, costly tasks come last."""
        context = self.context
        node = context.node
        accept = self.task_filter.accept or (lambda _: True)
        has_budgets = has_hard_budgets(node)
        taken = node.services.get(TakenElsewhere)

        def is_due(task: WorknodeId) -> bool:
            if task in taken or not accept(task):
                return False
            if not self.will_retry:
                # The caller would conclude that no work is left, so postpone nothing.
                return True
            is_behind = has_budgets and work_ahead(node, task)
            return not (is_behind or awaits_its_machine(context, task))

        if has_budgets:
            yield evolve(self.task_filter, accept=lambda it: not is_costly(node, it) and is_due(it))
        yield evolve(self.task_filter, accept=is_due)

    def _offers(self, task_filter: TaskFilter) -> Offers:
        available = offers(self.context, task_filter)
        available.head_starts = self.head_starts
        available.left_to_regions = self.left_to_regions
        return available

    def _best(self, task_filter: TaskFilter, available: Offers) -> Choice:
        if self.is_stealing:
            return available.elsewhere()
        waiting = self.context.node.waiting
        task, pause_s = available.best(
            waited_ms=waiting.waited_ms(self.context.session, available.now.mono_ms),
            waits=self.will_retry,
            names_subtree=task_filter.under not in {None, "", "/"},
        )
        if task is not None or pause_s:
            return task, pause_s
        # Stacked work may have to be redone, so it comes last.
        return next(stackable(self.context, task_filter), None), 0.0
