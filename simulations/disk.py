"""
A host's file store, and its disk: an in-memory log with a database's guarantees and faults.

A commit takes time and is atomic: after a crash during one, all or none of it is present.
Acknowledged commits are kept unless the disk is replaced with an older copy.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from random import Random
from typing import Final, Protocol

from attrs import define, field

from mesh.core.effects import FileJob, ReadRange, StoreRange
from mesh.core.errors import StorageError
from mesh.core.inputs import RangeRead, RangeStored
from mesh.core.ports import LogReader
from mesh.core.records import PutEntry, Record
from mesh.storage.memory import MemoryStore

#: One transaction with its fsync, in µs. Source: SQLite in WAL mode with `synchronous=FULL` took
#: 0.18 ms inline and 0.36 ms by a thread on the machine of docs/development/benchmarks.md.
COMMIT_US: Final = 360
#: The extra time per entry in a transaction, in µs. Source: the same measurement, 70,000 entries
#: per second.
ENTRY_US: Final = 14
#: The estimated duration of one read or write of a file range, in µs.
JOB_US: Final = 500


class Store(LogReader, Protocol):
    """The storage behind a simulated disk: in memory, or a slower real database."""

    def commit(self, records: Sequence[Record]) -> None:
        """Store all *records* in one atomic transaction. Raises StorageError if that fails."""


@define(eq=False)
class Disk:
    """A simulated disk, which survives crashes of its host. Faults can make it slow or full."""

    store: Store = field(factory=MemoryStore)
    slow_us: int = 0
    #: The number of active disk-full faults.
    full_faults: int = 0
    #: The numbers of unreadable entries. The host does not start until it is repaired.
    unreadable: frozenset[int] = frozenset()
    commits: int = 0
    #: The records of the commit in progress, of which a crash keeps all or none.
    _in_progress: Sequence[Record] = ()

    @property
    def is_full(self) -> bool:
        return self.full_faults > 0

    def heal(self) -> None:
        """Remove all disk-full and slow-disk faults."""
        self.full_faults = 0
        self.slow_us = 0

    def begin(self, records: Sequence[Record]) -> int:
        """Start a commit and return its duration in µs."""
        self._in_progress = records
        entries = sum(type(record) is PutEntry for record in records)
        return COMMIT_US + ENTRY_US * entries + self.slow_us

    def finish(self) -> Sequence[Record]:
        """
        Complete the commit in progress and return its records.

        Raises:
            StorageError: The disk is full; nothing was committed.
        """
        records, self._in_progress = self._in_progress, ()
        if self.is_full:
            raise StorageError(
                "cannot commit: the simulated disk is full", hint="free some disk space"
            )
        self.commits += 1
        self.store.commit(records)
        return records

    def crash(self, random: Random, *, keeps: bool | None = None) -> Sequence[Record]:
        """
        Simulate a crash: keep or lose the disk commit in progress, and return its records if kept.

        Args:
            random: Decides if *keeps* is None.
            keeps: Whether the commit survives.
        """
        records, self._in_progress = self._in_progress, ()
        if not records or self.is_full:
            return ()
        if not (random.random() < 0.5 if keeps is None else keeps):
            return ()
        self.store.commit(records)
        return records

    def replace(self, store: Store) -> None:
        """Replace the simulated disk's contents with *store*. Its host must be stopped."""
        self.store = store
        self._in_progress = ()
        self.unreadable = frozenset()

    def copy(self) -> Disk:
        """
        Return a copy, for a backup or a cloned home. Cost: O(entries).

        Only an in-memory store can be copied.
        """
        assert isinstance(self.store, MemoryStore)
        return Disk(self.store.copy())


@define(eq=False)
class Blobs:
    """A host's complete and partial files, in memory, by hash, which is also their subject here."""

    complete: dict[bytes, bytes] = field(factory=dict)
    partial: dict[bytes, bytes] = field(factory=dict)

    def run(self, job: FileJob, *, is_full: bool = False) -> RangeRead | RangeStored:
        if isinstance(job, ReadRange):
            content = self.complete.get(job.subject)
            if content is None:
                return RangeRead(job.job, None, b"")
            return RangeRead(job.job, len(content), content[job.offset : job.offset + job.length])
        return RangeStored(job.job, 0, error="the disk is full") if is_full else self._store(job)

    def _store(self, job: StoreRange) -> RangeStored:
        if job.digest in self.complete:
            return RangeStored(job.job, job.size, is_complete=True)
        content = self.partial.pop(job.digest, b"")
        if len(content) == job.offset:
            content += job.data
        if len(content) < job.size:
            self.partial[job.digest] = content
            return RangeStored(job.job, len(content))
        if hashlib.sha256(content).digest() != job.digest:
            return RangeStored(job.job, len(content), is_corrupt=True)
        self.complete[job.digest] = content
        return RangeStored(job.job, len(content), is_complete=True)
