"""
An in-memory store for tests and the simulator.

It has the same contract as `SqliteStore`, and one conformance suite tests both.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import assert_never

from capability.entry import Entry
from capability.ids import NodeKey, WorknodeId
from mesh.core.errors import StorageError
from mesh.core.events import Event
from mesh.core.ports import StoredEntry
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
from mesh.storage.rules import events_kept_from


class MemoryStore:
    """
    An in-memory substitute for a node's database, for tests and the simulator.

    It implements `mesh.core.ports.LogReader`.
    """

    __slots__ = (
        "_entries",
        "_events",
        "_failure",
        "_meta",
        "_numbers",
        "_peers",
        "_pending",
        "_proofs",
        "_pruning",
        "_snapshot",
        "_table_pages",
        "_touching",
    )

    def __init__(self) -> None:
        self._entries: list[Entry] = []
        self._numbers: dict[bytes, int] = {}
        self._touching: dict[WorknodeId, list[int]] = {}
        self._pending: dict[int, bytes] = {}
        self._events: deque[Event] = deque()
        self._meta: dict[str, bytes] = {}
        self._peers: dict[NodeKey, bytes] = {}
        self._proofs: dict[tuple[NodeKey, int], bytes] = {}
        self._snapshot: tuple[int, bytes] | None = None
        self._pruning: bytes | None = None
        self._table_pages: dict[int, bytes] = {}
        self._failure: StorageError | None = None

    # ---- faults

    def fail_next_commit(self, error: StorageError | None = None) -> None:
        """Make the next commit raise *error* (disk full by default) and apply nothing."""
        self._failure = error or StorageError(
            "memory: cannot commit: database or disk is full", hint="free space, then try again"
        )

    def crash(self) -> None:
        """Simulate a crash: keep committed data and cancel any scheduled failure."""
        self._failure = None

    def close(self) -> None:
        """Do nothing; present for symmetry with `SqliteStore`."""

    def copy(self) -> MemoryStore:
        """Return an independent copy that shares immutable values. Cost: O(entries)."""
        twin = MemoryStore()
        twin._entries = list(self._entries)
        twin._numbers = dict(self._numbers)
        twin._touching = {node: list(numbers) for node, numbers in self._touching.items()}
        twin._pending = dict(self._pending)
        twin._events = deque(self._events)
        twin._meta = dict(self._meta)
        twin._peers = dict(self._peers)
        twin._proofs = dict(self._proofs)
        twin._pruning = self._pruning
        twin._snapshot = self._snapshot
        twin._table_pages = dict(self._table_pages)
        return twin

    def replace_log_with(self, other: MemoryStore) -> None:
        """Take the log of a pruned store and what derives from it, but keep the local data."""
        self._entries = other._entries
        self._numbers = other._numbers
        self._touching = other._touching
        self._proofs = other._proofs
        self._pruning = other._pruning
        self._snapshot = other._snapshot
        self._table_pages = other._table_pages

    # ---- writing

    def commit(self, records: Sequence[Record]) -> None:
        """
        Apply *records* atomically, in order.

        Raises:
            StorageError: `fail_next_commit` was called.
        """
        if self._failure is not None:
            failure, self._failure = self._failure, None
            raise failure
        self._check(records)
        for record in records:
            assert not isinstance(record, PutLent | PutTouches), (
                "an in-memory store takes no bootstrap data"
            )
            if isinstance(record, PutPruning):
                self._pruning = record.data
            elif isinstance(record, PutOpened):
                for node, n in record.rows:
                    self._touching.setdefault(node, []).append(n)
            else:
                self._apply(record)
        self._trim_events()

    def _check(self, records: Sequence[Record]) -> None:
        """Check every precondition first, so that applying the records cannot fail halfway."""
        last_n = self.last_n()
        last_cursor = self.last_cursor()
        ids: set[bytes] = set()
        for record in records:
            if isinstance(record, PutEntry):
                assert record.n == last_n + 1, f"entry {record.n} after {last_n}"
                entry_id = record.entry.id
                assert entry_id not in self._numbers, f"entry {record.n} is stored already"
                assert entry_id not in ids, f"entry {record.n} is put twice"
                ids.add(entry_id)
                last_n = record.n
            elif isinstance(record, PutEvents):
                for event in record.events:
                    assert event.cursor == last_cursor + 1, f"{event.cursor} after {last_cursor}"
                    last_cursor = event.cursor

    def _apply(self, record: OwnRecord) -> None:
        match record:
            case PutEntry():
                self._entries.append(record.entry)
                self._numbers[record.entry.id] = record.n
                for node in dict.fromkeys(record.touched):
                    self._touching.setdefault(node, []).append(record.n)
            case PutPending(slot, data):
                self._pending[slot] = data
            case DeletePending(slots):
                self._delete_pending(slots)
            case PutEvents(events):
                self._events.extend(events)
            case PutMeta(key, value):
                _put_or_delete(self._meta, key, value)
            case PutPeer(node, data):
                _put_or_delete(self._peers, node, data)
            case PutProof(author, lane, data):
                self._proofs[author, lane] = data
            case PutSnapshot(n, data, pages):
                self._table_pages.update(pages)
                self._snapshot = (n, data)
            case _:
                assert_never(record)

    def _delete_pending(self, slots: Sequence[int]) -> None:
        for slot in slots:
            self._pending.pop(slot, None)

    def _trim_events(self) -> None:
        if not self._events:
            return
        first = self._events[0].cursor
        kept_from = events_kept_from(first, self._events[-1].cursor)
        if kept_from is not None:
            for _ in range(kept_from - first):
                self._events.popleft()

    # ---- reading

    def last_n(self) -> int:
        return len(self._entries)

    def entries(self, after: int = 0) -> Iterator[StoredEntry]:
        """Yield the log entries numbered above *after*, including any committed meanwhile."""
        while after < len(self._entries):
            after += 1
            yield StoredEntry(after, self._entries[after - 1])

    def entry(self, n: int) -> Entry | None:
        return self._entries[n - 1] if 1 <= n <= len(self._entries) else None

    def peek(self, n: int) -> Entry | None:
        return self.entry(n)

    def export_all(self) -> Iterator[bytes]:
        """Yield nothing: the in-memory store cannot send its log to a new member in bulk."""
        return iter(())

    def export_state(self, also: Sequence[int]) -> Iterator[bytes]:  # noqa: ARG002 - as declared
        return iter(())

    def export_log(self, after: int, until: int) -> Iterator[bytes]:  # noqa: ARG002 - as declared
        return iter(())

    def entries_by_id(self, ids: Sequence[bytes]) -> list[StoredEntry]:
        numbers = [self._numbers[key] for key in ids if key in self._numbers]
        return [StoredEntry(n, self._entries[n - 1]) for n in numbers]

    def touching(self, node: WorknodeId) -> list[int]:
        return sorted(set(self._touching.get(node, ())))

    def pending(self) -> list[tuple[int, bytes]]:
        return sorted(self._pending.items())

    def proofs(self) -> list[bytes]:
        return [data for _, data in sorted(self._proofs.items())]

    def meta(self, key: str) -> bytes | None:
        return self._meta.get(key)

    def pruning(self) -> bytes | None:
        return self._pruning

    def peers(self) -> list[tuple[NodeKey, bytes]]:
        return sorted(self._peers.items())

    def snapshot(self) -> tuple[int, bytes] | None:
        return self._snapshot

    def table_page(self, number: int) -> bytes:
        return self._table_pages.get(number, b"")

    def last_cursor(self) -> int:
        return self._events[-1].cursor if self._events else 0

    def events(self, after: int, limit: int) -> list[Event]:
        if not self._events:
            return []
        # Cursors are consecutive, so an event's index follows from its cursor.
        start = max(0, after + 1 - self._events[0].cursor)
        return list(islice(self._events, start, start + limit))


def _put_or_delete[Key: (str, NodeKey)](table: dict[Key, bytes], key: Key, value: bytes) -> None:
    if value:
        table[key] = value
    else:
        table.pop(key, None)
