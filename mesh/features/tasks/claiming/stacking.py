"""
Stacking: starting a task on prerequisites that are delivered and approved, but have not landed.

Each attempt records the deliveries that it was stacked on. Their commits are bases of its change,
so they never land with it, and its own delivery waits until those tasks have landed.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import SET
from crdt.classes import define, field
from mesh.core.writes import AddToSet, Write
from mesh.features.agents.claim_views import current_delivery
from mesh.features.tasks.claiming.eligibility import Eligibility, TaskFilter
from mesh.operations.context import Context
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.lifecycle.delivery import REVERT
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.syntax.text import from_json, id_text, to_json

#: A set with an element for each prerequisite of each stacked attempt.
_STACKED: Final = "_stacked"


class Layer(NamedTuple):
    """A stacked *attempt* started on *commit*, which its prerequisite *task* had delivered."""

    attempt: int
    task: str
    commit: str


def layer_write(task_id: WorknodeId, layer: Layer) -> Write:
    return AddToSet(task_id, NS_PLAIN, _STACKED, from_json(list(layer)))


def layers_of(context: Context, task_id: WorknodeId) -> list[Layer]:
    layers = []
    for stored in read_fields(context.node.replica, task_id).members(NS_PLAIN, _STACKED, SET):
        match to_json(stored):
            case [int(attempt), str(task), str(commit)]:
                layers.append(Layer(attempt, task, commit))
    return sorted(layers)


def stackable_commit(context: Context, task_id: WorknodeId, target: str | None) -> str | None:
    """Return the commit with which a task waits to land on *target*, if it does."""
    node = context.node
    delivery = current_delivery(node.replica, task_id)
    if delivery is None or node.tasks.stage(task_id, node.now().wall_ms) is not Stage.LANDING:
        return None
    # Never stack on a revert. The reverted task must start from a target that no longer has its
    # change, and must be told so.
    if read_fields(node.replica, task_id).register(NS_PLAIN, REVERT):
        return None
    commit = delivery.document.get("commit")
    is_same = isinstance(delivery.target, dict) and delivery.target.get("branch") == target
    return commit if is_same and isinstance(commit, str) else None


def may_stack(context: Context, task_id: WorknodeId, target: str | None) -> bool:
    """Return whether a task waits for nothing but deliveries that are to land on *target*."""
    backlog = context.node.tasks
    awaited = backlog.links.prerequisites(task_id) if target else ()
    return (
        bool(awaited)
        and backlog.waits.obstacle(task_id, context.node.now().wall_ms, is_stacked=True) is None
        and _are_sound(context, awaited, target)
    )


def _are_sound(context: Context, tasks: Collection[WorknodeId], target: str | None) -> bool:
    """Whether *tasks* wait to land, and none of those that they are stacked on was returned."""
    todo = list(tasks)
    seen = set(tasks)
    while todo:
        task = todo.pop()
        if stackable_commit(context, task, target) is None:
            return False
        stacked = {layer.task for layer in layers_of(context, task)}
        awaited = context.node.tasks.links.prerequisites(task) if stacked else ()
        lower = {other for other in awaited if id_text(other) in stacked} - seen
        todo += lower
        seen |= lower
    return True


@define(eq=False)
class _Awaited:
    """An incremental index of the deliveries that are subtasks, or that an item depends on."""

    _feed: ChangeFeed = field(factory=ChangeFeed)
    _tasks: set[WorknodeId] = field(factory=set)

    def read(self, backlog: Backlog) -> set[WorknodeId]:
        """Return the indexed deliveries. Some of them may no longer be awaited."""
        backlog.refresh()
        if self._feed.attach(backlog.store, rarely=True):
            self._feed.changed.update(backlog.parked(Stage.LANDING))

        def waits_to_land(task: WorknodeId) -> bool:
            return (row := backlog.indexed_row(task)) is not None and row.parked is Stage.LANDING

        for item in self._feed.changed:
            if (row := backlog.indexed_row(item)) is not None:
                self._tasks.update(row.needs)
            if row is not None and row.parked is Stage.LANDING:
                parent = backlog.row(row.parent) if row.parent else None
                if (parent is not None and parent.is_task) or backlog.links.needed_by(item):
                    self._tasks.add(item)
        self._feed.changed.clear()
        self._tasks = set(filter(waits_to_land, self._tasks))
        return self._tasks


def stackable(context: Context, task_filter: TaskFilter) -> Iterator[WorknodeId]:
    """
    Yield the tasks that the caller may start only by stacking, the most urgent first.

    Cost: O(deliveries that tasks wait for, and those tasks).
    """
    if task_filter.stack is None:
        return
    backlog = context.node.tasks
    candidates = set[WorknodeId]()
    for delivered in context.services.get(_Awaited).read(backlog):
        candidates.update(filter(None, [backlog.links.parent(delivered)]))
        for dependant in backlog.links.needed_by(delivered):
            candidates.update((dependant, *backlog.links.subtree(dependant)))
    candidates = {t for t in candidates if (row := backlog.indexed_row(t)) and not row.parked}
    eligibility = Eligibility(context, task_filter)
    for task_id in sorted(
        candidates - backlog.promised, key=lambda t: (backlog.order.urgency(t), t)
    ):
        if may_stack(context, task_id, task_filter.stack) and eligibility.accepts(task_id):
            yield task_id
