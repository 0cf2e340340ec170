"""What tasks wait for: their dependencies, and their subtasks."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping
from typing import TYPE_CHECKING, Final

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.worknode.backlog.merged_tasks import stands_in
from mesh.worknode.backlog.task import Row
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.obstacles import (
    SEARCH_MAX,
    Obstacle,
    WaitReason,
    inherited_dependencies,
)
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.state.finished_tasks import BLOCKS, DEPENDS_ON

if TYPE_CHECKING:
    from mesh.worknode.backlog.backlog import Backlog

_UNSEEN_SUBTASKS: Final = Obstacle(
    WaitReason.REFERRAL, "lies above this machine's subtree, so only a full reader can start it"
)


@define(eq=False)
class Links:
    """The edges between items, in both directions."""

    _tasks: Backlog = field(repr=False)
    _rows: Mapping[WorknodeId, Row] = field(repr=False)
    #: Reverse edges: from a task to those that name it in `depends_on`, and in `blocks`.
    dependants: defaultdict[WorknodeId, set[WorknodeId]] = field(
        factory=lambda: defaultdict(set), repr=False
    )
    _blockers: defaultdict[WorknodeId, set[WorknodeId]] = field(
        factory=lambda: defaultdict(set), repr=False
    )
    tasks_below: defaultdict[WorknodeId, set[WorknodeId]] = field(
        factory=lambda: defaultdict(set), repr=False
    )
    #: The open tasks below each item that has any; None until it is needed, or after a move.
    _open_counts: Counter[WorknodeId] | None = field(default=None, repr=False)

    def relate(self, node: WorknodeId, old: Row | None, new: Row | None) -> None:
        self._relate_to_counts(node, old, new)
        if old is not None:
            for other in old.needs:
                unlink(self.dependants, other, node)
            for other in old.blocks:
                unlink(self._blockers, other, node)
            if old.parent is not None:
                unlink(self.tasks_below, old.parent, node)
        if new is not None:
            for other in new.needs:
                self.dependants[other].add(node)
            for other in new.blocks:
                self._blockers[other].add(node)
            if new.parent is not None and new.is_task:
                self.tasks_below[new.parent].add(node)

    def parent(self, node: WorknodeId) -> WorknodeId | None:
        return self._tasks.store.parent(node)

    def subtree(self, node: WorknodeId) -> Iterator[WorknodeId]:
        """Yield all descendants of *node*."""
        todo = [node]
        while todo:
            below = self._tasks.store.tree.family(todo.pop())
            todo += below
            yield from below

    def needs(self, node: WorknodeId) -> frozenset[WorknodeId]:
        """Return all direct dependencies of an item, including finished and waived ones."""
        self._tasks.refresh()
        row = self._tasks.row(node)
        evicted = self._tasks.store.worknodes.finished.linking_to(node, BLOCKS)
        return frozenset((*(row.needs if row else ()), *self._blockers.get(node, ()), *evicted))

    def blockers(self) -> Mapping[WorknodeId, Collection[WorknodeId]]:
        """Return the items that others name in `blocks`, each with those others."""
        self._tasks.refresh()
        return self._blockers

    def needed_by(self, node: WorknodeId) -> list[WorknodeId]:
        """Return the items that directly depend on the item *node*."""
        self._tasks.refresh()
        row = self._tasks.row(node)
        evicted = self._tasks.store.worknodes.finished.linking_to(node, DEPENDS_ON)
        return sorted({*self.dependants.get(node, ()), *evicted, *(row.blocks if row else ())})

    def dependency_path(self, node: WorknodeId, end: WorknodeId) -> tuple[WorknodeId, ...]:
        """
        Return a chain of dependencies from item *node* to item *end*; empty if none exists.

        A chain from an item to itself is a cycle. At most `SEARCH_MAX` items are visited.
        """
        self._tasks.refresh()
        before: dict[WorknodeId, WorknodeId] = {}
        todo = [node]
        while todo and len(before) < SEARCH_MAX:
            here = todo.pop()
            for other in self.waits_for(here):
                if other == end:
                    found = [end, here]
                    while found[-1] != node:
                        found.append(before[found[-1]])
                    return tuple(reversed(found))
                if other not in before:
                    before[other] = here
                    todo.append(other)
        return ()

    def open_needs(self, node: WorknodeId) -> tuple[WorknodeId, ...]:
        """Return the unfinished items that an item itself depends on."""
        self._tasks.refresh()
        return self.indexed_needs(node)

    def indexed_needs(self, node: WorknodeId) -> tuple[WorknodeId, ...]:
        # An evicted file or result may be blocked, and pass that on to tasks below it.
        row = self._tasks.row(node) if node in self._blockers else self._rows.get(node)
        # Most tasks have no dependencies.
        if row is None or (not row.needs and node not in self._blockers):
            return ()
        blockers = self._blockers.get(node)
        if not row.needs and not blockers:
            return ()
        needs = row.needs.union(blockers or ()) - row.waived
        store = self._tasks.store
        # A restricted member asks a full reader about the prerequisites that it lacks.
        late = () if store.author in store.scopes.restricted else row.late_needs
        missing = {other for other in late if not store.exists(other)}
        return tuple(
            sorted(other for other in needs if self._tasks.is_open_row(other) or other in missing)
        )

    def passed_on_needs(self, ancestor: WorknodeId) -> tuple[WorknodeId, ...]:
        """Return the unfinished dependencies of an item that also hold up the tasks below it."""
        needs = self.indexed_needs(ancestor)
        return needs and tuple(it for it in needs if not stands_in(self._tasks.store, ancestor, it))

    def open_subtasks(self, node: WorknodeId) -> tuple[WorknodeId, ...]:
        below = self.tasks_below.get(node)
        if (row := self._rows.get(node)) is not None and row.part is not None:
            # A part's run is a run of its address, so it also waits for that task's subtasks.
            others = self.tasks_below.get(row.part.address, ())
            below = {it for it in others if self._rows[it].part is None}.union(below or ())
        return tuple(sorted(filter(self._tasks.is_open_row, below))) if below else ()

    def waits_for(self, node: WorknodeId) -> tuple[WorknodeId, ...]:
        row = self._rows.get(node)
        below = self.open_subtasks(node) if row is not None and row.is_task else ()
        return (*self.indexed_needs(node), *below)

    def open_descendants(self, item: WorknodeId) -> list[WorknodeId]:
        """Return the unfinished tasks below an item, in any order. Cost: O(parents of tasks)."""
        self._tasks.refresh()
        return [task for task in self.indexed_descendants(item) if self._rows[task].is_open]

    def open_below(self, item: WorknodeId) -> Iterator[WorknodeId]:
        """
        Yield the unfinished tasks below an item, without parts, and in any order.

        It visits only the branches that have such tasks. Exhaust or drop it before the next change.
        """
        todo = [item] if self.open_count(item) else []
        while todo:
            parent = todo.pop()
            tasks = list(self.tasks_below.get(parent, ()))
            yield from (it for it in tasks if self._rows[it].is_open and not self._rows[it].part)
            if self.open_count(parent) > sum(self._rows[task].is_open for task in tasks):
                todo += filter(self.open_count, self._tasks.store.tree.family(parent))

    def open_count(self, item: WorknodeId) -> int:
        """Return the number of unfinished tasks and parts below an item. Cost: O(1)."""
        self._tasks.refresh()
        if self._open_counts is None:
            self._open_counts = Counter()
            for parent, tasks in self.tasks_below.items():
                self._count_open(parent, sum(self._rows[task].is_open for task in tasks))
        return self._open_counts[item]

    def _count_open(self, parent: WorknodeId | None, change: int) -> None:
        if self._open_counts is None or parent is None or not change:
            return
        for item in (parent, *ancestors_of(self._tasks.store, parent)):
            self._open_counts[item] += change
            if not self._open_counts[item]:
                del self._open_counts[item]

    def indexed_descendants(self, item: WorknodeId) -> Iterator[WorknodeId]:
        for parent, tasks in self.tasks_below.items():
            if parent == item or item in ancestors_of(self._tasks.store, parent):
                yield from tasks

    def indexed_subtasks(self, parent: WorknodeId) -> Collection[WorknodeId]:
        """Return an item's tasks as of the last `refresh`; finished ones may be missing."""
        return self.tasks_below.get(parent, ())

    def _relate_to_counts(self, node: WorknodeId, old: Row | None, new: Row | None) -> None:
        if self._open_counts is None:
            return
        has_moved = old is not None and new is not None and old.parent != new.parent
        # An item whose row is new may have had another parent, or none, when its tasks were
        # counted.
        if has_moved or (old is None and node in self._open_counts):
            self._open_counts = None
        elif row := new or old:
            self._count_open(row.parent, is_open_task(new) - is_open_task(old))

    def obstacle(self, node: WorknodeId) -> Obstacle | None:
        if needs := self.indexed_needs(node):
            if circle := self.dependency_path(node, node):
                return Obstacle(WaitReason.CYCLE, "is in a dependency cycle:", circle)
            if pruned := tuple(filter(self.is_pruned, needs)):
                return Obstacle(WaitReason.PRUNED, "needs the result of a pruned task:", pruned)
            return Obstacle(WaitReason.DEPENDENCIES, "waits for", needs)
        if below := self.open_subtasks(node):
            return Obstacle(WaitReason.SUBTASKS, "has open subtasks:", below)
        is_unclear = self._tasks.store.scopes.restricted and self.may_have_unseen_subtasks(node)
        return _UNSEEN_SUBTASKS if is_unclear else None

    def may_have_unseen_subtasks(self, node: WorknodeId) -> bool:
        """Whether this node is a restricted member, and the item lies above its subtrees."""
        store = self._tasks.store
        subtrees = store.scopes.restricted.get(store.author, ())
        is_above = any(node in store.ancestors(it) for it in subtrees)
        return is_above and not store.authorization_origins().is_within(node, subtrees)

    def is_pruned(self, need: WorknodeId) -> bool:
        """Whether an item that a task waits for is a stub, or has yet to get one."""
        row = self._tasks.row(need)
        return self._tasks.store.manifest is not None and (row is None or row.is_stub)

    def prerequisites(self, node: WorknodeId) -> list[WorknodeId]:
        """Return a task's open dependencies and subtasks, and those that its ancestors pass on."""
        self._tasks.refresh()
        found = set(self.waits_for(node))
        for ancestor in () if self.checks_delivery(node) else ancestors_of(self._tasks.store, node):
            row = self._tasks.row(ancestor)
            needs = (
                self.passed_on_needs(ancestor) if row and (row.is_open or not row.is_task) else ()
            )
            if needs and (obstacle := inherited_dependencies(self, node, ancestor, needs)):
                found.update(obstacle.on)
        return sorted(found)

    def checks_delivery(self, node: WorknodeId) -> bool:
        """Whether *node* checks delivered work, which may be stacked on what has yet to land."""
        checked = checked_task(self._tasks.store, node)
        row = self._tasks.row(checked) if checked else None
        return row is not None and row.parked is Stage.REVIEW


def unlink[Key](edges: dict[Key, set[WorknodeId]], start: Key, end: WorknodeId) -> None:
    if start in edges:
        edges[start].discard(end)
        if not edges[start]:
            del edges[start]


def is_open_task(row: Row | None) -> bool:
    return row is not None and row.is_task and row.is_open
