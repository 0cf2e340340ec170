"""Writes each kind of record, inside a transaction that the caller opens and ends."""

from __future__ import annotations

import sqlite3
from bisect import bisect_right
from collections.abc import Iterable, Sequence
from itertools import accumulate, chain
from typing import Final, assert_never

from capability.ids import WorknodeId
from mesh.core.chunks import META_BACKFILL
from mesh.core.compression import compress
from mesh.core.events import Event
from mesh.core.records import (
    DeletePending,
    OwnRecord,
    PutEntry,
    PutEvents,
    PutLent,
    PutMeta,
    PutOpened,
    PutPeer,
    PutPending,
    PutProof,
    PutPruning,
    PutSnapshot,
    PutTouches,
    Record,
)
from mesh.storage.bundles import BUNDLE_ENTRIES
from mesh.storage.log import bundle_row, entry_row, read_entry
from mesh.storage.packing import EVENTS_PER_ROW, pack_events, pack_numbers, unpack_events
from mesh.storage.rules import bundle_checksum, events_kept_from, snapshot_checksum
from mesh.storage.schema import put_pruning

#: Worknode integer keys cached between commits. An estimate: 5 MB.
KEYS_MAX: Final = 32_768
#: Recent entries that stay *loose*, in individual rows, because they are read more often.
LOOSE_ENTRIES_MIN: Final = 1_024
#: Bundles made per commit, so that an old home is converted without long pauses.
BUNDLES_AT_ONCE_MAX: Final = 2
#: Body bytes of a bundle that a commit makes. Packing them takes 60 ms, for which claims wait.
PACKED_BYTES_MAX: Final = 512 * 1024
#: Rows of events are merged only after a commit with fewer events. Longer rows compress well.
_JOINED_BELOW: Final = 32
#: Rows per statement. A guess.
_ROWS_AT_ONCE: Final = 64
#: The key under which the first unbundled entry is cached among the Worknodes. No Worknode has it.
_LOOSE: Final = b""
_KIND: Final = "SELECT seq, length(header) FROM log WHERE n = ?"
_LAST_KEY: Final = "SELECT coalesce(max(k), 0) FROM worknode"
_IS_BEHIND: Final = "SELECT 1 FROM meta WHERE key = ?"
_OLDEST: Final = "SELECT n, id, header, sig, body, seq FROM log WHERE n >= ? ORDER BY n LIMIT ?"
#: The last row may be a bundle: a transferred log contains only bundles.
LAST_N: Final = (
    "SELECT coalesce((SELECT CASE WHEN length(header) THEN n ELSE seq END "
    "FROM log ORDER BY n DESC LIMIT 1), 0)"
)
LAST_CURSOR: Final = "SELECT coalesce((SELECT last FROM events ORDER BY first DESC LIMIT 1), 0)"


def put_snapshot(connection: sqlite3.Connection, n: int, data: bytes) -> None:
    """Store a snapshot of the state up to log entry *n*, with a checksum, replacing the last."""
    row = (n, snapshot_checksum(n, data), data)
    connection.execute("INSERT OR REPLACE INTO snapshot VALUES (1, ?, ?, ?)", row)


class Transaction:
    """Writes the records of one commit to the node's database, inside an open transaction."""

    __slots__ = (
        "_body_bytes",
        "_connection",
        "_entries",
        "_events",
        "_keys",
        "_last_n",
        "_touched",
    )

    def __init__(self, connection: sqlite3.Connection, keys: dict[bytes, int]) -> None:
        """
        Prepare to write on *connection*, whose transaction the caller has begun.

        *keys* caches the integer row keys of items. The caller clears it after a rollback.
        """
        self._connection = connection
        if len(keys) > KEYS_MAX:
            keys.clear()
        self._keys = keys
        self._last_n = self._number(LAST_N)
        self._events: list[Event] = []
        # The numbers of the entries that touch each Worknode.
        self._touched: dict[WorknodeId, list[int]] = {}
        self._entries: list[tuple[object, ...]] = []
        self._body_bytes = 0

    def _number(self, statement: str) -> int:
        number = self._connection.execute(statement).fetchone()[0]
        assert isinstance(number, int)
        return number

    def write(self, records: Sequence[Record]) -> None:
        """Write *records* in order. After an exception, the caller must roll back."""
        opened: list[tuple[WorknodeId, int]] = []
        for record in records:
            if isinstance(record, PutOpened | PutLent | PutTouches):
                if isinstance(record, PutOpened):
                    opened += record.rows
                else:
                    self._write_backfill(record)
            elif isinstance(record, PutPruning):
                put_pruning(self._connection, record.data, is_encrypted=record.is_encrypted)
            else:
                self._write(record)
        self._write_entries()
        if opened:
            keys = self._keys_of(dict.fromkeys(node for node, _ in opened))
            rows = [(keys[node], n, pack_numbers([n])) for node, n in opened]
            self._connection.executemany("INSERT OR IGNORE INTO touch VALUES (?, ?, ?)", rows)
        self._write_events()

    def _write_entries(self) -> None:
        if not self._entries:
            return
        self._insert("log", self._entries)
        keys = self._keys_of(self._touched)
        touched = self._touched.items()
        self._insert("touch", [(keys[node], ns[0], pack_numbers(ns)) for node, ns in touched])
        self._pack_old()

    def _insert(self, table: str, rows: Sequence[tuple[object, ...]]) -> None:
        # `executemany` gives up the interpreter for each row, and then waits for the event loop.
        for start in range(0, len(rows), _ROWS_AT_ONCE):
            some = rows[start : start + _ROWS_AT_ONCE]
            marks = ",".join([f"({','.join('?' * len(some[0]))})"] * len(some))
            # The caller rolls back, so SQLite need not keep a journal of the statement.
            statement = f"INSERT OR FAIL INTO {table} VALUES {marks}"  # noqa: S608
            self._connection.execute(statement, [*chain.from_iterable(some)])

    def _pack_old(self) -> None:
        """Compress the oldest log entries into multi-entry rows (bundles), a few per commit."""
        execute = self._connection.execute
        # A commit of large entries packs as much as it adds.
        for _ in range(BUNDLES_AT_ONCE_MAX + self._body_bytes // PACKED_BYTES_MAX):
            first = self._first_loose()
            if self._last_n - first < LOOSE_ENTRIES_MIN + BUNDLE_ENTRIES:
                return
            if execute(_IS_BEHIND, (META_BACKFILL,)).fetchone():
                # Backfill replaces whole rows, so they must not contain newer entries.
                return
            rows = execute(_OLDEST, (first, BUNDLE_ENTRIES)).fetchall()
            sizes = accumulate(len(row[4]) if isinstance(row[4], bytes) else 0 for row in rows)
            count = max(1, bisect_right(list(sizes), PACKED_BYTES_MAX))
            try:
                batch = [read_entry(row) for row in rows[:count]]
                row = bundle_row(first, batch)
            except ValueError:
                # Damaged; a reader will report it. Later entries stay unbundled too.
                return
            execute("DELETE FROM log WHERE n >= ? AND n < ?", (first, first + len(batch)))
            execute("INSERT INTO log VALUES (?, ?, ?, ?, ?, ?, ?, ?)", row)
            self._keys[_LOOSE] = first + len(batch)

    def _first_loose(self) -> int:
        """Return the number of the first log entry not yet compressed. Cost: O(bundles), once."""
        first = self._keys.get(_LOOSE, 1)
        while True:
            row = self._connection.execute(_KIND, (first,)).fetchone()
            if row is None or row[1]:
                self._keys[_LOOSE] = first
                return first
            first = row[0] + 1

    def _write(self, record: OwnRecord) -> None:
        execute = self._connection.execute
        match record:
            case PutEntry():
                self._put_entry(record)
            case PutPending(slot, data):
                execute("INSERT OR REPLACE INTO pending VALUES (?, ?)", (slot, data))
            case DeletePending(slots):
                parameters = [(slot,) for slot in slots]
                self._connection.executemany("DELETE FROM pending WHERE slot = ?", parameters)
            case PutEvents(events):
                self._events += events
            case PutMeta():
                self._put_meta(record)
            case PutPeer():
                self._put_peer(record)
            case PutProof(author, lane, data):
                execute("INSERT OR REPLACE INTO proof VALUES (?, ?, ?)", (author, lane, data))
            case PutSnapshot(n, data, pages):
                self._connection.executemany("INSERT OR REPLACE INTO page VALUES (?, ?)", pages)
                put_snapshot(self._connection, n, compress(data))
            case _:
                assert_never(record)

    def _write_backfill(self, record: PutLent | PutTouches) -> None:
        execute = self._connection.execute
        if isinstance(record, PutLent):
            first = record.first
            last = record.last
            data = record.data
            execute("DELETE FROM log WHERE n BETWEEN ? AND ?", (first, last))
            row = (first, b"", 0, last, bundle_checksum(first, data), b"", b"", data)
            execute("INSERT INTO log VALUES (?, ?, ?, ?, ?, ?, ?, ?)", row)
            return
        keys = self._keys_of(dict.fromkeys(node for node, _, _ in record.rows))
        rows = [(keys[node], n, later_numbers) for node, n, later_numbers in record.rows]
        insert = "INSERT OR REPLACE INTO touch VALUES (?, ?, ?)"
        self._connection.executemany(insert, rows)

    def _put_meta(self, record: PutMeta) -> None:
        if record.value:
            row = (record.key, record.value)
            self._connection.execute("INSERT OR REPLACE INTO meta VALUES (?, ?)", row)
        else:
            self._connection.execute("DELETE FROM meta WHERE key = ?", (record.key,))

    def _put_peer(self, record: PutPeer) -> None:
        if record.data:
            row = (record.node, record.data)
            self._connection.execute("INSERT OR REPLACE INTO peer VALUES (?, ?)", row)
        else:
            self._connection.execute("DELETE FROM peer WHERE node = ?", (record.node,))

    def _put_entry(self, record: PutEntry) -> None:
        assert record.n == self._last_n + 1, f"entry {record.n} after {self._last_n}"
        self._last_n = record.n
        self._entries.append(entry_row(record.n, record.entry))
        self._body_bytes += record.entry.header.body_len
        for node in dict.fromkeys(record.touched):
            self._touched.setdefault(node, []).append(record.n)

    def _keys_of(self, nodes: Iterable[WorknodeId]) -> dict[bytes, int]:
        """Return the cache of integer keys, with those of the distinct *nodes*, old or new."""
        keys = self._keys
        uncached = [node for node in nodes if node not in keys]
        for start in range(0, len(uncached), _ROWS_AT_ONCE):
            some = uncached[start : start + _ROWS_AT_ONCE]
            query = f"SELECT id, k FROM worknode WHERE id IN ({','.join('?' * len(some))})"  # noqa: S608
            keys.update(self._connection.execute(query, some))
        if new := [node for node in uncached if node not in keys]:
            rows = list(enumerate(new, self._number(_LAST_KEY) + 1))
            self._insert("worknode", rows)
            keys.update((node, key) for key, node in rows)
        return keys

    def _write_events(self) -> None:
        if not (events := self._events):
            return
        before = self._number(LAST_CURSOR)
        cursors = [event.cursor for event in events]
        last = before + len(events)
        assert cursors == list(range(before + 1, last + 1)), f"cursors {cursors} after {before}"
        insert = "INSERT INTO events VALUES (?, ?, ?)"
        self._connection.executemany(insert, pack_events(events))
        if len(events) < _JOINED_BELOW and last // EVENTS_PER_ROW > before // EVENTS_PER_ROW:
            self._join_events(last // EVENTS_PER_ROW * EVENTS_PER_ROW)
        kept_from = events_kept_from(self._number("SELECT min(first) FROM events"), last)
        if kept_from is not None:
            # Rewrite the row that contains the first kept event, without the earlier ones.
            clause = "FROM events WHERE first < ?"
            query = f"SELECT first, data {clause} AND last >= ?"
            cut = self._connection.execute(query, (kept_from, kept_from)).fetchall()
            self._connection.execute(f"DELETE {clause}", (kept_from,))
            for start, data in cut:
                remaining = [e for e in unpack_events(start, data) if e.cursor >= kept_from]
                self._connection.executemany(insert, pack_events(remaining))

    def _join_events(self, last: int) -> None:
        """Merge the small rows of change events ending at number *last* into one compressed row."""
        clause = "FROM events WHERE first > ? AND last <= ?"
        at = last - EVENTS_PER_ROW, last
        rows = self._connection.execute(f"SELECT first, last, data {clause} ORDER BY first", at)
        events: list[Event] = []
        for first, end, data in rows.fetchall():
            events += unpack_events(first, data)
            if not events or events[-1].cursor != end:
                return  # A repair skipped cursors here.
        if len(events) > 1 and events[-1].cursor - events[0].cursor == len(events) - 1:
            self._connection.execute(f"DELETE {clause}", at)
            insert = "INSERT INTO events VALUES (?, ?, ?)"
            self._connection.executemany(insert, pack_events(events))
