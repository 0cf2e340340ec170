"""
The Raft log: a snapshot followed by entries. Entries up to `commit` never change.

Source: Ongaro, Ousterhout: In Search of an Understandable Consensus Algorithm (extended version),
    2014, §5.3, §7, https://raft.github.io/raft.pdf.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from operator import attrgetter
from typing import Final

from capability.ids import NodeKey
from crdt.classes import frozen
from mesh.core.errors import StorageError

#: Encodes "no vote", "no leader" or "no holder" in messages and on disk.
NO_KEY: Final = NodeKey(b"")
#: The overhead charged per entry in addition to its command. An estimate.
ENTRY_BYTES: Final = 64
#: Compacted entries retained for followers that are slightly behind. An estimate: the thousands of
#: decisions made while a large snapshot is in transit.
RETAINED_BYTES_MAX: Final = 4 * 1024 * 1024


@frozen
class Entry:
    """
    One entry of the Raft log: its index, term and command. A no-op has an empty command.

    No leader ever has term 0, so on disk an entry with that term marks the end of the log.
    """

    index: int
    term: int
    command: bytes


@frozen
class Snapshot:
    """The state after entry `index`, which replaces all entries up to it."""

    index: int
    term: int
    voters: tuple[NodeKey, ...]
    state: bytes


@frozen
class Saved:
    """A Raft node's durable state. All nodes of a new group start with the same snapshot."""

    snapshot: Snapshot
    term: int = 0
    vote: NodeKey = NO_KEY
    entries: tuple[Entry, ...] = ()


def _size(entries: Iterable[Entry]) -> int:
    return sum(ENTRY_BYTES + len(entry.command) for entry in entries)


class Log:
    """A snapshot, the entries after it and a few before, and the commit index."""

    __slots__ = (
        "_entries",
        "_retained_bytes",
        "_start",
        "_start_term",
        "bytes",
        "commit",
        "snapshot",
    )

    def __init__(self, snapshot: Snapshot, entries: Iterable[Entry] = ()) -> None:
        """
        Restore a stored log.

        Raises:
            StorageError: The entries have a gap.
        """
        self.restore(snapshot)
        for entry in entries:
            if entry.term == 0:
                break
            if entry.index > self.last + 1:
                raise StorageError(
                    f"the stored Raft log is damaged: it lacks entry {self.last + 1} "
                    f"before {entry.index}"
                )
            if entry.index > snapshot.index:
                self.append((entry,))

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the whole Raft log with *snapshot*, whose last entry this log does not have."""
        self.snapshot = snapshot
        self.commit = snapshot.index
        #: The size of the entries after the snapshot.
        self.bytes = 0
        #: The size of the entries before the snapshot.
        self._retained_bytes = 0
        self._entries: list[Entry] = []
        #: The entry preceding the first retained one.
        self._start, self._start_term = snapshot.index, snapshot.term

    @property
    def last(self) -> int:
        return self._start + len(self._entries)

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self._start_term

    @property
    def voters(self) -> tuple[NodeKey, ...]:
        return self.snapshot.voters

    def term_at(self, index: int) -> int | None:
        """Return the term of entry *index*, or None if it is missing or compacted."""
        if index == self._start:
            return self._start_term
        offset = index - self._start - 1
        return self._entries[offset].term if 0 <= offset < len(self._entries) else None

    def matches(self, index: int, term: int) -> bool:
        """Raft's consistency check: whether entry *index* has *term*, or is in the snapshot."""
        # Compacted entries are committed, so every later leader has them.
        return index <= self.snapshot.index or self.term_at(index) == term

    def match_hint(self, index: int, term: int) -> int:
        """
        Return the last index up to *index* whose Raft entry has a term of at most *term*.

        After a rejected append, this is where the leader's and follower's logs may still agree.
        """
        offset = bisect_right(self._entries, term, key=attrgetter("term"))
        hint = min(index, self._start + offset)
        # Nothing is known before the start; a follower that differs there needs the snapshot.
        return hint - (hint == self._start and self._start_term > term)

    def between(self, after: int, upto: int) -> tuple[Entry, ...]:
        return tuple(self._entries[after - self._start : upto - self._start])

    def batch(self, after: int, bytes_max: int) -> tuple[Entry, ...]:
        """Return the Raft entries after index *after* that fit in *bytes_max*; at least one."""
        first = end = after - self._start
        size = 0
        while end < len(self._entries):
            size += ENTRY_BYTES + len(self._entries[end].command)
            if size > bytes_max and end > first:
                break
            end += 1
        return tuple(self._entries[first:end])

    def new_entries(self, entries: tuple[Entry, ...]) -> tuple[Entry, ...]:
        """Return the Raft leader's *entries*, starting at the first one that this log lacks."""
        count = 0
        while count < len(entries) and self.matches(entries[count].index, entries[count].term):
            count += 1
        return entries[count:]

    def append(self, entries: tuple[Entry, ...]) -> None:
        """Append *entries* to the Raft log, replacing any at or after the first one's index."""
        offset = entries[0].index - self._start - 1
        assert self.commit < entries[0].index <= self.last + 1, "what is decided stays"
        self.bytes += _size(entries) - _size(self._entries[offset:])
        self._entries[offset:] = entries

    def compact(self, index: int, state: bytes) -> Snapshot:
        """Replace the Raft log up to the committed entry *index* with a snapshot of *state*."""
        term = self.term_at(index)
        assert term is not None
        assert index <= self.commit
        size = _size(self.between(self.snapshot.index, index))
        self.bytes -= size
        self._retained_bytes += size
        self.snapshot = Snapshot(index, term, self.voters, state)
        self._trim()
        return self.snapshot

    def _trim(self) -> None:
        """Drop the oldest Raft entries that the snapshot covers, down to the retention limit."""
        count = 0
        while self._retained_bytes > RETAINED_BYTES_MAX:
            self._retained_bytes -= _size(self._entries[count : count + 1])
            count += 1
        if count:
            self._start_term = self._entries[count - 1].term
            self._start += count
            del self._entries[:count]
