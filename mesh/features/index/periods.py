"""Reads only the runs of a period from the history, so that no claim waits for a whole rebuild."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import batched, chain

import trio

from crdt.hlc import pack
from mesh.features.index.connection import Connection
from mesh.features.index.indexer import BLOCKING_ITEMS_MAX, BLOCKING_QUEUED_MAX, STEP, Indexer
from mesh.features.index.row_writer import RowWriter
from mesh.features.index.waiting import acquire_with_progress, retried
from mesh.node.node import Node
from mesh.operations import provisional


class Periods:
    """Has `spent` cover the period of each budget and rate that is read."""

    def __init__(
        self, node: Node, connection: Connection, writer: RowWriter, indexer: Indexer
    ) -> None:
        self._node = node
        self._connection = connection
        self._writer = writer
        self._indexer = indexer
        self._coverage = indexer.coverage
        self._lock = trio.Lock()
        #: Whether `covers` has left work to `complete`.
        self.is_pending = False

    def covers(self, since_ms: int, *, may_lag: bool = False) -> bool:
        """
        Index the items that changed after *since_ms* without yielding, if that is quick.

        Otherwise return False, and note that the caller's reading is provisional. With *may_lag*,
        the latest changes are left to the background service.

        Raises IndexReset if the index fails and is discarded.
        """
        connection = self._connection
        indexer = self._indexer
        since_ms = max(-1, since_ms)
        with connection.guarded():
            indexer.attach()
            if since_ms < self._coverage.wanted_ms:
                self._coverage.wanted_ms = since_ms
                connection.opening = chain(connection.opening or (), self._count_history(since_ms))
            elif may_lag and indexer.may_lag and connection.opening is None and not self.is_pending:
                return True
            # A search asks for each of its tasks, so only the first attempt may cost anything.
            if not self.is_pending and indexer.open_quickly() and indexer.index_quickly():
                return True
        self.is_pending = True
        provisional.note({"adding up the runs of its budgets and rates": self.complete})
        return False

    async def complete(self) -> None:
        """Do in time slices what `covers` has left. It can be cancelled and resumed."""
        # Each waiting agent would otherwise take a slice of its own before any other call.
        await acquire_with_progress(self._lock)
        try:
            while self.is_pending:
                wanted = self._connection.generation, self._coverage.wanted_ms
                await retried(self._indexer.index_changes)
                # Meanwhile, another budget may have asked for a longer period.
                self.is_pending = wanted != (self._connection.generation, self._coverage.wanted_ms)
        finally:
            self._lock.release()

    def _count_history(self, since_ms: int) -> Iterator[int]:
        """Write the runs of the history that may have changed after *since_ms*, but no rows."""
        if self._connection.has_history:
            records = self._node.replica.store.worknodes
            evicted = records.finished.changed_since(pack(max(0, since_ms), 0))
            for nodes in batched(chain(records.resident(), evicted), STEP, strict=False):
                self._writer.write_runs_alone(self._connection.tables().among_history(nodes))
                yield len(nodes) * BLOCKING_QUEUED_MAX // BLOCKING_ITEMS_MAX
        self._coverage.since_ms = min(self._coverage.since_ms, since_ms)
