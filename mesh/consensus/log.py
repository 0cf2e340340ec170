"""
The log that voters decide: the state after its first entries, then the entries themselves.

Up to `commit` nothing changes any more.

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
#: What an entry takes beside its command, where bytes are counted. A guess.
ENTRY_BYTES: Final = 64
#: Entries that a snapshot stands for and that are still told to who is a little behind. A guess:
#: thousands of decisions, made while a large state is on its way to somebody.
BEHIND_BYTES_MAX: Final = 4 * 1024 * 1024


@frozen
class Entry:
    """
    One command at its place in the log; a no-op has none.

    Term 0 is that of no leader: on disk such an entry says that the log ends before it.
    """

    index: int
    term: int
    command: bytes


@frozen
class Snapshot:
    """The state after the entry `index`, which stands for all entries up to there."""

    index: int
    term: int
    voters: tuple[NodeKey, ...]
    state: bytes


@frozen
class Saved:
    """What a voter has on disk; all voters of a new group begin with the same snapshot."""

    snapshot: Snapshot
    term: int = 0
    vote: NodeKey = NO_KEY
    entries: tuple[Entry, ...] = ()


def _size(entries: Iterable[Entry]) -> int:
    return sum(ENTRY_BYTES + len(entry.command) for entry in entries)


class Log:
    """A snapshot, the entries after it and some before, and how far they are decided."""

    __slots__ = (
        "_behind_bytes",
        "_entries",
        "_start",
        "_start_term",
        "bytes",
        "commit",
        "snapshot",
    )

    def __init__(self, snapshot: Snapshot, kept: Iterable[Entry] = ()) -> None:
        """
        Take up the log that was kept.

        Raises:
            StorageError: An entry is missing in between.
        """
        self.restore(snapshot)
        for entry in kept:
            if entry.term == 0:
                break
            if entry.index > self.last + 1:
                raise StorageError(f"the log lacks entry {self.last + 1} before {entry.index}")
            if entry.index > snapshot.index:
                self.append((entry,))

    def restore(self, snapshot: Snapshot) -> None:
        """Begin anew from a *snapshot*, whose last entry this log has not."""
        self.snapshot = snapshot
        self.commit = snapshot.index
        #: What the entries after the snapshot take, and those before it.
        self.bytes = self._behind_bytes = 0
        self._entries: list[Entry] = []
        #: The entry before the first one that is here.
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
        """The term of an entry; None if it is not there, or not any more."""
        if index == self._start:
            return self._start_term
        place = index - self._start - 1
        return self._entries[place].term if 0 <= place < len(self._entries) else None

    def holds(self, index: int, term: int) -> bool:
        """Whether this log and a leader's, which has this entry, are the same up to there."""
        # What a snapshot stands for is decided, and every later leader has it.
        return index <= self.snapshot.index or self.term_at(index) == term

    def agreeing(self, index: int, term: int) -> int:
        """The last place up to *index* whose entry is of no later term than *term*."""
        place = bisect_right(self._entries, term, key=attrgetter("term"))
        found = min(index, self._start + place)
        # Before the start nothing is known: who differs there needs the snapshot.
        return found - (found == self._start and self._start_term > term)

    def between(self, after: int, upto: int) -> tuple[Entry, ...]:
        return tuple(self._entries[after - self._start : upto - self._start])

    def batch(self, after: int, bytes_max: int) -> tuple[Entry, ...]:
        """The entries that follow *after*: one, and as many more as *bytes_max* has room for."""
        first = end = after - self._start
        size = 0
        while end < len(self._entries):
            size += ENTRY_BYTES + len(self._entries[end].command)
            if size > bytes_max and end > first:
                break
            end += 1
        return tuple(self._entries[first:end])

    def lacking(self, entries: tuple[Entry, ...]) -> tuple[Entry, ...]:
        """What is left of a leader's *entries* from the first on that this log has not."""
        held = 0
        while held < len(entries) and self.holds(entries[held].index, entries[held].term):
            held += 1
        return entries[held:]

    def append(self, entries: tuple[Entry, ...]) -> None:
        """Add *entries*, in place of whatever stood at the first one's index and after it."""
        place = entries[0].index - self._start - 1
        assert self.commit < entries[0].index <= self.last + 1, "what is decided stays"
        self.bytes += _size(entries) - _size(self._entries[place:])
        self._entries[place:] = entries

    def compact(self, index: int, state: bytes) -> Snapshot:
        """Let *state* stand for everything up to a decided *index*."""
        term = self.term_at(index)
        assert term is not None
        assert index <= self.commit
        size = _size(self.between(self.snapshot.index, index))
        self.bytes -= size
        self._behind_bytes += size
        self.snapshot = Snapshot(index, term, self.voters, state)
        self._forget()
        return self.snapshot

    def _forget(self) -> None:
        """Drop the oldest entries that the snapshot stands for, if they are too many."""
        count = 0
        while self._behind_bytes > BEHIND_BYTES_MAX:
            self._behind_bytes -= _size(self._entries[count : count + 1])
            count += 1
        if count:
            self._start_term = self._entries[count - 1].term
            self._start += count
            del self._entries[:count]
