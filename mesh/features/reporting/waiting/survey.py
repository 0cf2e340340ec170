"""The open tasks of a subtree at one moment: why each waits, and which hold up which."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.features.index.subtrees import inside
from mesh.features.query.subtree_tasks import open_tasks_within
from mesh.features.reporting.waiting.waits import Found, Waits
from mesh.features.tasks.goals.breakdown import proposing_goal
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices, read_children, refresh_backlog
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.resumption.parts import current_part, part_of

#: For each swarm, a survey reads only this many of the new tasks that wait for their tenants'
#: turns.
QUEUED_READ_MAX: Final = 200


def sample(
    backlog: Backlog, tasks: Iterable[WorknodeId]
) -> tuple[list[WorknodeId], Counter[WorknodeId]]:
    """Leave most queued tasks of tenants out of *tasks*, and count those by their swarms."""
    kept = []
    counts = Counter[WorknodeId]()
    for task in tasks:
        queued = backlog.order.tenant_queues.queued(task)
        row = backlog.indexed_row(task)
        # A task that has run may have a wait of its own, such as the limit for one task.
        if queued is not None and row is not None and not row.claimed_hlc:
            counts[queued.line.swarm] += 1
            if counts[queued.line.swarm] > QUEUED_READ_MAX:
                continue
        kept.append(task)
    return kept, counts - Counter(dict.fromkeys(counts, QUEUED_READ_MAX))


@define
class Survey:
    """
    The result of one pass over the open tasks.

    Attributes:
        tasks: The subtree's open tasks, checks included, the most urgent first.
        found: The waits of those, and of what they wait for outside the subtree.
        behind: For each task that waits for one that needs a person, the nearest such one.
        unread: For each swarm with tenants, how many of their ready tasks are not in `tasks`.
    """

    waits: Waits
    tasks: list[WorknodeId]
    found: dict[WorknodeId, Found] = field(factory=dict)
    behind: dict[WorknodeId, WorknodeId] = field(factory=dict)
    unread: Counter[WorknodeId] = field(factory=Counter)
    _counted: set[WorknodeId] = field(factory=set)
    _dependants: defaultdict[WorknodeId, list[WorknodeId]] = field(
        factory=lambda: defaultdict(list)
    )

    @classmethod
    async def of(cls, context: Context, root: WorknodeId) -> Survey:
        """Survey the tasks at and below *root*. Cost: O(open tasks and their dependencies)."""
        node = context.node
        slices = query_slices(context.node)
        await refresh_backlog(node, slices)
        store = node.replica.store
        if part_of(store, root) is None:
            tasks = open_tasks_within(node.tasks, root)
        else:
            tasks = list(filter(inside(store, root), node.tasks.open()))
        read, unread = sample(node.tasks, tasks)
        survey = cls(Waits(context), read, unread=unread)
        # Whether a ready task waits for a file depends on the files of the tasks above it.
        for parent in {store.parent(task) for task in survey.tasks}:
            if parent is not None and kind_of(store, parent) == "task":
                await read_children(node, parent)
        survey._counted = {task for task in survey.tasks if not checked_task(store, task)}
        todo = list(survey.tasks)
        seen = set(survey.tasks)
        for task in todo:
            if found := survey.waits.of(task):
                survey.found[task] = found
            awaited = node.tasks.links.prerequisites(current_part(store, task))
            if (
                found
                and found.wait["code"] == "breakdown"
                and (goal := proposing_goal(context, task))
            ):
                awaited.append(goal)
            for other in filter(context.can_see, awaited):
                survey._dependants[other].append(task)
                if other not in seen:
                    seen.add(other)
                    todo.append(other)
            await slices.next()
        survey.behind = survey._reached(filter(survey.needs_person, todo))
        return survey

    def needs_person(self, task: WorknodeId) -> bool:
        return task in self.found and self.found[task].wait["needs_person"]

    def is_stuck(self, task: WorknodeId) -> bool:
        """Whether a task needs a person, or waits for one that does."""
        return self.needs_person(task) or task in self.behind

    def holds_up(self, *tasks: WorknodeId) -> int:
        """Count the subtree's other tasks that wait for any of these, directly or not."""
        return len(self._counted.intersection(self._reached(tasks)))

    def _reached(self, starts: Iterable[WorknodeId]) -> dict[WorknodeId, WorknodeId]:
        """Map each task that waits for *starts*, and is none of them, to the nearest of them."""
        nearest = {start: start for start in starts}
        todo = list(nearest)
        for task in todo:
            for other in self._dependants.get(task, ()):
                if other not in nearest:
                    nearest[other] = nearest[task]
                    todo.append(other)
        return {task: start for task, start in nearest.items() if task != start}
