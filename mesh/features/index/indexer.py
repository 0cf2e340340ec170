"""
Keeps the rows of the index in step with the store.

A write to the store only adds an id to a set. The ids move to a queue in the index, and are indexed
a few seconds later or before a query. The queue is committed with the checkpoint, so a rebuild
continues after a restart.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate
from math import inf
from typing import Final

import trio

from capability.ids import WorknodeId
from mesh.core.effects import Log
from mesh.core.progress import REPORT_EVERY
from mesh.features.index.changes import Changes
from mesh.features.index.connection import Connection
from mesh.features.index.opening import Coverage, catch_up, enqueue_all
from mesh.features.index.row_writer import RowWriter
from mesh.features.index.waiting import ROUNDS_MAX, Progress
from mesh.node.node import Node
from mesh.operations.timeslice import TimeSlices, query_slices
from mesh.replica.state.entry_store import EntryStore
from mesh.storage.index_file import IndexReset
lazy from mesh.features.index.checkpoint import Checkpoint, kinds_of
lazy from mesh.features.index.tables import Tables

#: The most tasks that are held: those of 20,000 agents, which a query writes in a second or two.
HELD_MAX: Final = 20_000
#: Queued Worknodes that any query waits for: about a second of work.
SHORT_QUEUE: Final = 2_000
#: Worknodes that a caller indexes without yielding, in a quarter of a second, and that it queues.
BLOCKING_ITEMS_MAX: Final = 512
BLOCKING_QUEUED_MAX: Final = 4_096
#: Worknodes that are indexed between two checks of the clock: changes, which are in memory, and
#: history, which is not. Guesses.
STEP: Final = 48
_HISTORY_STEP: Final = 8
#: Worknodes that are indexed between two commits.
_COMMIT_EVERY: Final = 4_096
_FIRST_SEQ: Final = -(2**62)
#: Queued items with their positions.
_Due = Sequence[tuple[int, WorknodeId]]


class Indexer:
    """Opens the index, works off its queue, and commits it with a checkpoint."""

    def __init__(
        self, node: Node, connection: Connection, changes: Changes, writer: RowWriter
    ) -> None:
        self._node = node
        self._connection = connection
        self._changes = changes
        self._writer = writer
        self.coverage = Coverage()
        #: Held by a query that yields, so that no row changes while it reads.
        self.read_lock = trio.Lock()
        #: How many items were indexed since the node started.
        self.written = 0
        #: Whether a background service completes a rebuild that no query waits for.
        self.is_maintained = False
        #: Whether a background service indexes the changes, once the index exists.
        self.is_followed = False

    @property
    def may_lag(self) -> bool:
        """Whether a periodic job can leave updates to the background service."""
        return self.is_maintained or (self.is_followed and self._connection.exists)

    @property
    def is_lagging(self) -> bool:
        """Whether the background service has changes left to index."""
        if not self.may_lag:
            return False
        connection = self._connection
        is_ready = connection.is_open and connection.opening is None and not self._changes.changed
        return not is_ready or bool(connection.rows("SELECT 1 FROM due LIMIT 1"))

    def _queue_is_short(self) -> bool:
        return not self._connection.rows("SELECT 1 FROM due LIMIT 1 OFFSET ?", SHORT_QUEUE)

    def unindexed(self) -> set[WorknodeId] | None:
        """Return the items whose index rows may be outdated; None if they are too many."""
        is_open = self.open_quickly()
        if not is_open or len(self._changes.changed) > SHORT_QUEUE or not self._queue_is_short():
            return None
        due = [node for (node,) in self._connection.rows("SELECT id FROM due")]
        replica = self._node.replica
        replica.store.tree  # noqa: B018 - reading it applies queued moves
        held = self._connection.tables().held
        changes = self._changes
        return {*due, *held, *changes.changed, *changes.overlaid, *replica.pending.nodes()}

    # -- opening ---------------------------------------------------------------------------------

    def attach(self) -> None:
        """
        Open the search index, or reopen it if it no longer reflects the node's data.

        That happens when the node reloads its state, follows a pruning, or finishes downloading the
        log.
        """
        if not self._connection.is_open:
            self._connection.copies.clear()
            self.open()

    def open(self) -> None:
        """Open the file that is in the home now, and prepare to fill its queue."""
        node = self._node
        connection = self._connection
        self._changes.follow()
        self.coverage.seq = -1
        if (checkpoint := connection.open()) is None:
            self._changes.kinds = kinds_of(node.replica)
            self.coverage.reset(inf)
            connection.opening = enqueue_all(node, connection)
        else:
            self._changes.kinds = checkpoint.kinds
            self.coverage.reset(checkpoint.covered_ms)
            connection.opening = catch_up(node, connection, checkpoint, self.coverage)

    def open_quickly(self) -> bool:
        """Open the index and fill its queue, without yielding. Return False if much is left."""
        with self._connection.guarded():
            self.attach()
            totals = accumulate(self._connection.opening or ())
            if any(read > BLOCKING_QUEUED_MAX for read in totals):
                return False
            self._connection.opening = None
        return True

    # -- indexing --------------------------------------------------------------------------------

    async def refresh(
        self,
        slices: TimeSlices,
        *,
        history: bool = True,
        held: bool = True,
        if_short: bool = False,
        rounds: int,
    ) -> bool:
        """
        Bring the search index up to date, letting other tasks run in between.

        If it returns True, no database commit is in progress, so the caller reads durable state.

        Args:
            slices: Decides when to yield to the event loop.
            history: Whether to wait for the tasks of a long rebuild.
            held: Whether to write the rows of open routine tasks, too.
            if_short: Whether to give up, and return False, if the queue is long.
            rounds: The most passes to make, since items can change during a pass.
        """
        progress = Progress(self._connection)
        for _ in range(rounds):
            last_seq = await self._enqueue_changes(slices, progress)
            is_short = self._queue_is_short()
            if if_short and not is_short:
                with self._connection.guarded():
                    self.commit()
                return False
            first_seq = _FIRST_SEQ if history or is_short else 0
            may_hold = self.is_followed and not held
            await self._drain(slices, progress, first_seq, last_seq, may_hold=may_hold)
            if held:
                await self.write_held(slices)
            if not self._changes.changed and self._connection.tables().last_seq == last_seq:
                break
        return True

    async def index_changes(self) -> None:
        """Index the changes in time slices, but not the history."""
        slices = query_slices(self._node)
        progress = Progress(self._connection)
        for _ in range(ROUNDS_MAX):
            last_seq = await self._enqueue_changes(slices, progress)
            await self._drain(slices, progress, 0, last_seq, may_hold=self.is_followed)
            if len(self._changes.changed) <= STEP:
                return

    def index_quickly(self) -> bool:
        """Index the changes without yielding. Return False, and index none, if they are many."""
        if self._changes.is_quiet and self._connection.tables().last_seq == self.coverage.seq:
            return True
        # Each run asks for its budget, and would otherwise index all runs that report progress.
        last_seq = self._changes.enqueue_volatile(with_progress=False)
        query = "SELECT seq, id FROM due WHERE seq > 0 ORDER BY seq LIMIT ?"
        due = self._connection.rows(query, BLOCKING_ITEMS_MAX + 1)
        if len(due) > BLOCKING_ITEMS_MAX:
            return False
        self._index(due, may_hold=self.is_followed)
        self.coverage.seq = last_seq
        return True

    async def _enqueue_changes(self, slices: TimeSlices, progress: Progress) -> int:
        while True:
            # Opening reads the log, which lacks the entry of a write window.
            await (self._node.settled() if self._connection.is_open else self._node.durable())
            with self._connection.guarded():
                self.attach()
                if self._connection.opening is None:
                    return self._changes.enqueue_volatile()
                if next(self._connection.opening, self) is self:
                    self._connection.opening = None
            progress.report_if_due()
            await slices.next()

    async def _drain(
        self,
        slices: TimeSlices,
        progress: Progress,
        after_seq: int,
        last_seq: int,
        *,
        may_hold: bool,
    ) -> None:
        tables = self._connection.tables()
        query = "SELECT seq, id FROM due WHERE seq > ? AND seq <= ? ORDER BY seq LIMIT ?"
        # Changes come before history.
        for bounds, step in (((0, last_seq), STEP), ((after_seq, 0), _HISTORY_STEP)):
            while self._connection.rows(query, *bounds, 1):
                progress.report_if_due()
                if await self._may_write(slices, tables):
                    with self._connection.guarded():
                        self._index(self._connection.rows(query, *bounds, step), may_hold=may_hold)
        with self._connection.guarded():
            self.commit()

    async def write_held(self, slices: TimeSlices) -> None:
        """Write the rows of the tasks that are held now. It can be cancelled and resumed."""
        tables = self._connection.tables()
        if not (left := len(tables.held)):
            return
        while left > 0 and tables.held:
            if await self._may_write(slices, tables):
                self._writer.write_oldest_held(STEP)
                left -= STEP
        with self._connection.guarded():
            self.commit()

    def write_held_at_once(self) -> None:
        """Write the rows of all held tasks, without yielding."""
        while self._connection.has_held:
            self._writer.write_oldest_held(STEP)

    async def _may_write(self, slices: TimeSlices, tables: Tables) -> bool:
        """
        Give way to other work, and return whether no query is reading.

        Raises IndexReset if *tables* are outdated by then.
        """
        await slices.next()
        if self.read_lock.locked():
            async with self.read_lock:
                pass
        await self._node.settled()
        if not self._connection.is_open or self._connection.tables() is not tables:
            raise IndexReset("the search index is being rebuilt", hint="try again")
        return not self.read_lock.locked()

    def _index(self, due: _Due, *, may_hold: bool) -> None:
        """Index consecutive items of the queue."""
        if not due:
            return
        tables = self._connection.tables()
        nodes = [node for _, node in due]
        self._writer.write(self._writer.hold_routine(nodes) if may_hold else nodes)
        tables.dequeue(due[0][0], due[-1][0])
        if (excess := len(tables.held) - HELD_MAX) > 0:
            self._writer.write_oldest_held(excess)
        before = self.written
        self.written += len(due)
        if before // _COMMIT_EVERY != self.written // _COMMIT_EVERY:
            self.commit()
        if before // REPORT_EVERY != self.written // REPORT_EVERY and not self._queue_is_short():
            left = self._connection.queue_length()
            self._node.log(Log("info", "index.building", (("left", left),)))

    # -- committing ------------------------------------------------------------------------------

    def commit(self) -> None:
        """Commit the writes so far, unless no checkpoint could describe them yet."""
        tables = self._connection.tables()
        replica = self._node.replica
        is_durable = self._connection.store is replica.store and not replica.entry_store.uncommitted
        if tables.database.in_transaction and self._connection.opening is None and is_durable:
            replica.store.tree  # noqa: B018 - reading it applies queued moves
            self._changes.enqueue_changed()
            tables.save(self._checkpoint(replica.entry_store).encode())

    async def commit_when_queued(self) -> None:
        """Wait until the queue is filled and the log is durable, and then commit."""
        while True:
            await self._enqueue_changes(query_slices(self._node), Progress(self._connection))
            await self._node.durable()
            if self._connection.is_open and self._connection.opening is None:
                break
        with self._connection.guarded():
            self._connection.tables().begin()
            self.commit()
        assert not self._connection.tables().database.in_transaction

    def last_checkpoint(self, entry_store: EntryStore) -> Checkpoint:
        """Queue all that is outdated, and return the checkpoint for a copy that takes over."""
        self._node.replica.store.tree  # noqa: B018 - reading it applies queued moves
        self._changes.changed |= self._changes.overlaid
        self._changes.enqueue_changed()
        return self._checkpoint(entry_store)

    @property
    def covered_ms(self) -> float:
        """`Checkpoint.covered_ms` as of now."""
        return self.coverage.since_ms if self._connection.has_history else -1

    def _checkpoint(self, entry_store: EntryStore) -> Checkpoint:
        return Checkpoint.of(entry_store, self._changes.overlaid)._replace(
            basis=self._connection.basis,
            kinds=self._changes.kinds,
            redactions=self._connection.redactions,
            covered_ms=self.covered_ms,
        )
