"""The few open tasks that have a certain field, without reading all open tasks at each poll."""

from __future__ import annotations

import sys
from collections.abc import Callable

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.node.node import Node
from mesh.replica.replica import Replica
from mesh.worknode.lookup.names import is_archived
from mesh.worknode.state.change_feed import ChangeFeed

#: Decides from a task's own fields whether it is marked.
Mark = Callable[[Replica, WorknodeId], object]


@define(eq=False)
class MarkedTasks:
    """An incremental index of the open tasks that have one mark."""

    node: Node
    mark: Mark
    _feed: ChangeFeed = field(factory=ChangeFeed)
    _marked: set[WorknodeId] = field(factory=set)

    @staticmethod
    def of(node: Node, mark: Mark) -> MarkedTasks:
        """Return the node's index for *mark*, which must be a module's function."""
        indexes = node.services.get(_Indexes).by_mark
        return indexes.setdefault(mark, MarkedTasks(node, mark))

    def refresh(self, most: int = sys.maxsize) -> bool:
        """Read up to *most* changed items; return whether none remain."""
        replica = self.node.replica
        if self._feed.attach(replica.store, rarely=True):
            self._marked = set()
            self._feed.changed.update(replica.store.unfinished())
        self.node.tasks.refresh()
        for _ in range(min(most, len(self._feed.changed))):
            task = self._feed.changed.pop()
            if self._is_open(task) and self.mark(replica, task):
                self._marked.add(task)
            else:
                self._marked.discard(task)
        return not self._feed.changed

    def open(self) -> list[WorknodeId]:
        """Return the unarchived ones, the most urgent first. Cost: O(changes + the result)."""
        self.refresh()
        backlog = self.node.tasks
        store = self.node.replica.store
        self._marked = set(filter(self._is_open, self._marked))
        in_tree = (task for task in self._marked if not is_archived(store, task))
        return sorted(in_tree, key=lambda task: (backlog.order.urgency(task), task))

    def _is_open(self, task: WorknodeId) -> bool:
        row = self.node.tasks.row(task)
        return row is not None and row.is_task and row.is_open


@define(eq=False)
class _Indexes:
    by_mark: dict[Mark, MarkedTasks] = field(factory=dict)
