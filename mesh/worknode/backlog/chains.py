"""
The longest chain goes first: the order among the ready subtasks of one goal.

A goal is done no sooner than its longest chain of dependencies, so the task at the start of that
chain should not wait for a free job. A goal's equally urgent subtasks only swap their places in the
order, so no other task moves.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from graphlib import CycleError, TopologicalSorter
from statistics import median
from typing import TYPE_CHECKING, Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.worknode.backlog.task import end_of_rank
from mesh.worknode.backlog.tenant_queues import Ranked

if TYPE_CHECKING:
    from mesh.worknode.backlog.backlog import Backlog

#: Each search measures the chains again, so a goal with more subtasks keeps its order. A guess.
SUBTASKS_MAX: Final = 256


def longest_first(
    tasks: Backlog,
    offered: Iterable[Ranked],
    is_offered: Callable[[Ranked], bool],
    besides: Sequence[set[WorknodeId]],
) -> Iterator[Ranked]:
    """
    Yield the *offered* places, each with the task that is to take it.

    A free subtask of a goal must be among the *offered* if it *is_offered*, unless it is *besides*.
    """
    queues: dict[object, Iterator[Ranked]] = {}
    for urgency, task in offered:
        goal = tasks.rows[task].parent
        if goal not in tasks.open_goals or len(tasks.links.tasks_below[goal]) > SUBTASKS_MAX:
            yield urgency, task
            continue
        group = _group(tasks, task)
        if (goal, group) not in queues:
            lengths = _chain_lengths(tasks, tasks.links.open_subtasks(goal))
            equal = sorted(
                (-length, tasks.order.rank(it))
                for it, length in lengths.items()
                if _group(tasks, it) == group and not any(it in refused for refused in besides)
            )
            queues[goal, group] = filter(is_offered, (rank for _, rank in equal))
        yield urgency, next(queues[goal, group], (urgency, task))[1]


def _group(tasks: Backlog, task: WorknodeId) -> object:
    """Return what tasks must share to swap places; None for a task that is not free."""
    if (place := tasks.order.placed.get(task)) is None:
        return None
    lane, urgency = place
    return lane, end_of_rank(urgency), tasks.priority(task)


def _chain_lengths(tasks: Backlog, subtasks: Collection[WorknodeId]) -> dict[WorknodeId, float]:
    """Return how long each subtask takes with the longest chain of those that wait for it."""
    waiting: dict[WorknodeId, list[WorknodeId]] = {task: [] for task in subtasks}
    for task in subtasks:
        for need in waiting.keys() & tasks.links.indexed_needs(task):
            waiting[need].append(task)
    lengths = _durations(tasks, subtasks)
    try:
        last_first = list(TopologicalSorter(waiting).static_order())
    except CycleError:
        return dict.fromkeys(subtasks, 0)
    for task in last_first:
        lengths[task] += max((lengths[it] for it in waiting[task]), default=0)
    return lengths


def _durations(tasks: Backlog, subtasks: Collection[WorknodeId]) -> dict[WorknodeId, float]:
    """
    Return the subtasks' expected durations, in any one unit.

    Measured times would scale the estimates of all siblings alike, and so change no order.
    """
    values = ((task, tasks.store.value(task, NS_PLAIN, "estimate")) for task in subtasks)
    estimates = {task: value for task, value in values if type(value) is int and value > 0}
    usual = median(estimates.values()) if estimates else 1
    return {task: estimates.get(task, usual) for task in subtasks}
