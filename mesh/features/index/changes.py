"""Notes which items have changed, and moves them to the queue in the index."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.features.index.connection import Connection
from mesh.node.node import Node
from mesh.worknode.state.store import Finder
lazy from mesh.features.index.checkpoint import kinds_of
lazy from mesh.features.index.items import State


class Changes:
    """The items whose rows are outdated, and which are not in the index's queue yet."""

    def __init__(self, node: Node, connection: Connection, finder: Finder) -> None:
        self._node = node
        self._connection = connection
        self._finder = finder
        #: The store adds each item that a write changes.
        self.changed: set[WorknodeId] = set()
        #: The items whose rows show writes that are not in the log yet.
        self.overlaid: set[WorknodeId] = set()
        #: The definitions of custom types that the rows and the queue reflect.
        self.kinds: tuple[tuple[str, int], ...] = ()
        self._checked_n = 0

    def follow(self) -> None:
        """Follow the node's current store, since the index is being opened."""
        store = self._node.replica.store
        if not store.feeds(self.changed):
            self.changed = store.follow_across_prunings()
            store.finder = self._finder
        self._checked_n = 0
        self.overlaid.clear()

    @property
    def is_quiet(self) -> bool:
        """Whether nothing but progress has been reported since `enqueue_volatile`."""
        replica = self._node.replica
        replica.store.tree  # noqa: B018 - reading it applies queued moves
        has_changes = self.changed or self.overlaid or replica.pending.nodes_beyond_progress()
        return not has_changes and self._checked_n == replica.table.last

    def enqueue_volatile(self, *, with_progress: bool = True) -> int:
        """
        Queue the changed items for indexing, and return the last queue position.

        Also queue items whose indexed data can change without a logged write to them: finished
        tasks awaiting a review, as any new log entry may change whether one is required or valid;
        items with writes not yet in the log; and items of a custom type whose definition changed.
        """
        replica = self._node.replica
        tables = self._connection.tables()
        replica.store.tree  # noqa: B018 - reading it applies queued moves
        buffered = replica.pending
        nodes = buffered.nodes() if with_progress else buffered.nodes_beyond_progress()
        self.changed.update(self.overlaid, nodes)
        self.overlaid.clear()
        if self._checked_n != replica.table.last:
            self._checked_n = replica.table.last
            self.requeue(f"state = {State.UNAPPROVED}")
        kinds = kinds_of(replica)
        for kind in {name for name, _ in set(kinds).symmetric_difference(self.kinds)}:
            self.requeue("kind = ?", kind)
        self.kinds = kinds
        self.enqueue_changed()
        return tables.last_seq

    def enqueue_changed(self) -> None:
        self._connection.tables().enqueue(self.changed)
        for copy in self._connection.copies.values():
            copy.missed |= self.changed
        self.changed.clear()

    def requeue(self, condition: str, *values: object) -> None:
        """Count the items whose rows meet the SQL *condition* as changed."""
        query = f"SELECT id FROM item WHERE {condition}"
        self.changed.update(node for (node,) in self._connection.rows(query, *values))
