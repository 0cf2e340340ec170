"""The dependencies between the tasks of a subtree, and how many tasks each one blocks."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from itertools import islice
from typing import Final, TypedDict

from capability.ids import WorknodeId
from mesh.features.index.service import current_index
from mesh.features.index.subtrees import TASKS, descendants, inside, key_ranges
from mesh.features.query.subtree_tasks import open_tasks_under
from mesh.operations.args import DependencyGraphArgs
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.backlog.task import Row
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, is_archived, reference
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.syntax.text import id_text

#: Dependent tasks that are counted. The count needs a bit for each pair of them: 50 MB at worst.
COUNTED_MAX: Final = 20_000
#: Tasks in the ranking of blockers.
BLOCKERS_MAX: Final = 5
_Edges = Mapping[WorknodeId, frozenset[WorknodeId]]


class GraphTask(WorknodeRef):
    """
    A task in a dependency graph: `needs` lists the ids of the tasks that it depends on.

    `blocks` is the number of open tasks that depend on it, directly or indirectly.
    """

    stage: Stage | None
    needs: list[str]
    blocks: int


class Graph(TypedDict):
    """
    A graph of task dependencies; `count` includes tasks left out because of the size limit.

    `blockers` are the tasks that hold up the most others while not waiting for any task themselves.
    """

    under: WorknodeRef
    count: int
    tasks: list[GraphTask]
    blockers: list[str]


async def dependency_graph(context: Context, args: DependencyGraphArgs) -> Graph:
    """
    Return a subtree's tasks that have dependencies, and the tasks they depend on.

    The latter are included even if they are outside the subtree. Below a task, such as a goal, all
    subtasks are included.
    """
    root = context.subtree(args["under"])
    slices = TimeSlices(context.node)
    needs: dict[WorknodeId, frozenset[WorknodeId]] = {}
    open_needs: dict[WorknodeId, frozenset[WorknodeId]] = {}
    tasks = list(await open_tasks_under(context, root))
    if args["finished"]:
        tasks += await _finished_dependants(context, root)
    if kind_of(context.node.replica.store, root) in CLAIMABLE:
        subtasks = await _subtasks(context, root, with_finished=args["finished"])
        needs = dict.fromkeys(subtasks, frozenset())
    for task in tasks:
        row = context.node.tasks.row(task)
        if row is not None and (prerequisites := _prerequisites(context, task, row)):
            needs[task] = frozenset(prerequisites)
            if row.is_open and len(open_needs) < COUNTED_MAX:
                open_needs[task] = frozenset(
                    other for other in prerequisites if prerequisites[other].is_open
                )
        await slices.next()
    await context.node.settled()
    blocked = count_blocked(open_needs)
    blockers = sorted((t for t in blocked if not open_needs.get(t)), key=lambda t: (-blocked[t], t))
    ordered = _nearest_first([*blockers, *needs], needs)
    included = dict.fromkeys([*blockers[:BLOCKERS_MAX], *ordered])
    included = dict.fromkeys(islice(included, args["limit"]))
    replica = context.node.replica
    now_ms = context.node.now().wall_ms
    return {
        "under": reference(replica, root),
        "count": len(ordered),
        "tasks": [
            {
                **reference(replica, task),
                "stage": context.node.tasks.stage(task, now_ms),
                "needs": sorted(
                    id_text(other) for other in needs.get(task, ()) if other in included
                ),
                "blocks": blocked.get(task, 0),
            }
            for task in sorted(included)
        ],
        "blockers": [id_text(task) for task in blockers[:BLOCKERS_MAX] if task in included],
    }


async def _subtasks(context: Context, goal: WorknodeId, *, with_finished: bool) -> list[WorknodeId]:
    """Return the tasks below *goal*, without the checks and parts that the mesh has made."""
    node = context.node
    slices = TimeSlices(node)
    found = []
    for _, task in await descendants(node, goal, TASKS):
        row = node.tasks.row(task)
        if row is None or row.part is not None or checked_task(node.replica.store, task):
            continue
        if row.is_open or with_finished:
            found.append(task)
        await slices.next()
    return found


async def _finished_dependants(context: Context, root: WorknodeId) -> list[WorknodeId]:
    """
    Return the finished tasks below *root* that may depend on another task.

    A dependency can be stored on either task (`depends_on` or `blocks`), so both ends are returned.
    """
    node = context.node
    slices = TimeSlices(context.node)
    index = await current_index(node)
    candidates = set[WorknodeId]()
    query = "SELECT id FROM item WHERE key BETWEEN ? AND ? AND has_dependencies"
    for keys in key_ranges(index):
        for (item,) in index.rows(query, *keys):
            if (row := node.tasks.row(item)) is not None:
                candidates.update((item, *row.blocks))
            await slices.next()
        await slices.next()
    is_inside = inside(node.replica.store, root)
    dependants = []
    for item in sorted(candidates):
        row = node.tasks.row(item)
        if row is not None and row.is_task and not row.is_open and is_inside(row.parent):
            dependants.append(item)
        await slices.next()
    return dependants


def _prerequisites(context: Context, task: WorknodeId, row: Row) -> dict[WorknodeId, Row]:
    backlog = context.node.tasks
    store = context.node.replica.store
    return {
        other: other_row
        for other in backlog.links.needs(task) - row.waived
        if (other_row := backlog.row(other)) is not None and not is_archived(store, other)
    }


def _reversed(edges: _Edges) -> defaultdict[WorknodeId, list[WorknodeId]]:
    dependants = defaultdict(list)
    for task, others in edges.items():
        for other in others:
            dependants[other].append(task)
    return dependants


def count_blocked(open_needs: _Edges) -> dict[WorknodeId, int]:
    """
    Count the tasks that wait for each prerequisite, directly or not.

    The counts of tasks in or before a cycle are lower bounds.
    """
    dependants = _reversed(open_needs)
    remaining = {task: len(others) for task, others in dependants.items()}
    bits = {task: number for number, task in enumerate(open_needs)}
    behind: dict[WorknodeId, int] = dict.fromkeys(dependants, 0)
    # A task is handled after all that wait for it, or else at the end, as part of a cycle.
    order = [task for task in open_needs if task not in remaining]
    for task in order:
        for other in open_needs.get(task, ()):
            remaining[other] -= 1
            if not remaining[other]:
                order.append(other)
    for task in (*order, *(task for task in open_needs if remaining.get(task))):
        for other in open_needs.get(task, ()):
            behind[other] |= behind.get(task, 0) | 1 << bits[task]
    own = {task: 1 << bits[task] for task in behind if remaining[task] and task in bits}
    return {task: (mask & ~own.get(task, 0)).bit_count() for task, mask in behind.items()}


def _nearest_first(starts: Iterable[WorknodeId], needs: _Edges) -> list[WorknodeId]:
    """List the tasks connected by dependencies to each of *starts* in turn, breadth first."""
    dependants = _reversed(needs)
    seen: dict[WorknodeId, None] = {}
    for start in starts:
        queue = [start]
        for task in queue:
            if task not in seen:
                seen[task] = None
                queue += (*dependants.get(task, ()), *sorted(needs.get(task, ())))
    return list(seen)
