"""Periodic state snapshots, so that startup replays little of the log, even after a crash."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from math import inf
from typing import Final

import trio

from crdt.classes import define
from mesh.core.errors import DamagedRecord, MeshError
from mesh.core.inputs import Seal
from mesh.core.progress import Report
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.replica.state.eviction import prepare_snapshot
from mesh.worknode.state.record import is_evictable

#: The delay from a write to the check for a due snapshot. A guess.
POLL_S: Final = 1.0
#: Save a snapshot after this many entries, which take 0.15 s to replay. Beyond a million entries
#: the interval grows with the log, because each snapshot writes the ids of all Worknodes.
TAIL_ENTRIES_MAX: Final = 1_000
TAIL_SHARE: Final = 1_000
#: After saving, pause for this multiple of the time it took, so snapshots cost at most 2%.
PAUSE_FACTOR: Final = 50
#: The longest pause; the first snapshot takes longer than later ones.
PAUSE_S_MAX: Final = 60.0
#: A snapshot evicts tasks that their logs and the services are about to read. So the next one
#: waits this long, unless a start after a crash would have to replay this many entries.
PAUSE_S_MIN: Final = 20.0
BUSY_ENTRIES_MAX: Final = 10_000
#: The snapshot itself stops the node for 0.1 ms per entry that came during its preparation, so the
#: preparation is repeated while there are more than this many.
UNPREPARED_MAX: Final = 500
ROUNDS_MAX: Final = 4


@define(eq=False)
class SnapshotScheduler:
    """
    Decides when to save a snapshot of the node's state, which shortens log replay at startup.

    A clean shutdown also saves a snapshot.
    """

    node: Node
    _not_before_s: float = 0.0
    _saved_s: float = -inf
    _is_first: bool = True

    async def save_if_due(self) -> float | None:
        """Save a snapshot if the log has grown enough, or return how long that has to wait."""
        replica = self.node.replica
        started_s = trio.current_time()
        last = replica.table.last
        is_long = last - replica.snapshot_n >= max(TAIL_ENTRIES_MAX, last // TAIL_SHARE)
        if self._is_first:
            # An older version's snapshot holds finished items, which the backlog flags as it reads.
            self._is_first = False
            await refresh_backlog(self.node, TimeSlices(self.node, is_background=True))
            is_long |= (
                len(replica.store.worknodes.packed_matching(is_evictable)) >= TAIL_ENTRIES_MAX
            )
        if is_long and started_s < self._not_before_s:
            return self._not_before_s - started_s
        is_recent = started_s < self._saved_s + PAUSE_S_MIN
        if is_long and is_recent and last - replica.snapshot_n < BUSY_ENTRIES_MAX:
            return POLL_S
        if is_long:
            # A disk that cannot take the snapshot may still take smaller writes.
            self._not_before_s = started_s + PAUSE_S_MAX
            await _prepare(self.node)
            started_s = trio.current_time()
            # Appending the agents' progress reports too would add an entry for each of them.
            await self.node.request(partial(Seal, is_snapshot_only=True))
            self._saved_s = now_s = trio.current_time()
            self._not_before_s = now_s + min(PAUSE_FACTOR * (now_s - started_s), PAUSE_S_MAX)
        return None


async def _prepare(node: Node) -> None:
    """Encode most of a state snapshot in advance, in short slices that let other requests run."""
    slices = TimeSlices(node)
    # The snapshot itself finds the same damage, and has the state rebuilt.
    with suppress(DamagedRecord):
        for _ in range(ROUNDS_MAX):
            before = node.replica.table.last
            entry_store = node.replica.entry_store
            for _ in prepare_snapshot(entry_store):
                await slices.next()
                # As in background work, so that no commit waits for the interpreter's lock.
                await node.settled()
                entry_store.require_current()
            if node.replica.table.last - before <= UNPREPARED_MAX:
                break


async def save_rebuilt(node: Node, report: Report) -> None:
    """
    Save a state snapshot at startup if the node had none and has replayed a long log.

    Otherwise, the snapshot would be saved later and delay the first request.
    """
    if not node.replica.snapshot_n and node.replica.table.last >= TAIL_ENTRIES_MAX:
        report("saving a snapshot, so that the next start is fast")
        # The driver has already logged the disk error.
        with suppress(MeshError):
            await node.seal()


async def save_periodically(node: Node) -> None:
    """Save a snapshot of the node's state whenever one is due, until cancelled."""
    await poll(node, "state", SnapshotScheduler(node).save_if_due, POLL_S, quiet_s=inf)
