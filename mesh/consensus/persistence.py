"""A voter's durable state: home metadata, written in the transaction of the causing batch."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from capability.errors import FormError
from capability.form import fixed, record, unsigned
from capability.ids import NodeKey
from crdt.classes import define, field
from crdt.codec import decode, encode
from mesh.consensus import Entry, PersistLog, PersistSnapshot, PersistVote, Saved, Snapshot
from mesh.consensus.codec import FIELD_BYTES_MAX, read, write
from mesh.consensus.log import NO_KEY
from mesh.core.records import PutMeta

#: Stored entries of a group's log. A snapshot frees slots long before they run out.
SLOTS: Final = 4_096
#: Decisions between two snapshots.
SNAPSHOT_INTERVAL: Final = 256

Meta = Callable[[str], bytes | None]


@define
class GroupStorage:
    """One group's storage. Entries are kept in a ring, so nothing has to be deleted."""

    name: str
    term: int = 0
    vote: NodeKey = NO_KEY
    last: int = 0
    #: Values issued for writing, which bind this voter even before they are on disk. At most
    #: `SLOTS` + 2.
    written: dict[str, bytes] = field(factory=dict, repr=False)

    def records(self, effect: PersistVote | PersistLog | PersistSnapshot) -> tuple[PutMeta, ...]:
        """Return the records that persist *effect*."""
        records = []
        match effect:
            case PersistVote(term=term, vote=vote):
                self.term = term
                self.vote = vote
            case PersistLog(entries=entries):
                self.last = entries[-1].index
                records = [
                    PutMeta(self._slot(entry.index), encode(write(entry))) for entry in entries
                ]
            case PersistSnapshot(snapshot=snapshot):
                self.last = max(self.last, snapshot.index)
                records = [PutMeta(f"{self.name}:state", encode(write(snapshot)))]
        records.append(PutMeta(self.name, encode((self.term, self.vote, self.last))))
        self.written |= {record.key: record.value for record in records}
        return tuple(records)

    def load(self, meta: Meta, voters: tuple[NodeKey, ...]) -> Saved:
        """Load a Raft group's stored state; for a new group, the initial state with *voters*."""

        def lookup(name: str) -> bytes | None:
            return self.written.get(name) or meta(name)

        snapshot = Snapshot(0, 0, voters, b"")
        head = lookup(self.name)
        if head is None:
            return Saved(snapshot=snapshot)
        term, vote, last = record(decode(head, size_max=FIELD_BYTES_MAX), 3, "vote")
        self.term, self.last = unsigned(term, "term"), unsigned(last, "last")
        self.vote = NO_KEY if vote == NO_KEY else NodeKey(fixed(vote, 32, "vote"))
        if (state := lookup(f"{self.name}:state")) is not None:
            snapshot = read(decode(state, size_max=2 * FIELD_BYTES_MAX), Snapshot)
        entries = [self._entry(lookup, index) for index in range(snapshot.index + 1, self.last + 1)]
        return Saved(term=self.term, vote=self.vote, snapshot=snapshot, entries=tuple(entries))

    def _slot(self, index: int) -> str:
        return f"{self.name}:{index % SLOTS}"

    def _entry(self, meta: Meta, index: int) -> Entry:
        data = meta(self._slot(index))
        entry: Entry = read(decode(data or b"", size_max=FIELD_BYTES_MAX), Entry)
        if entry.index != index:
            raise FormError(f"the stored Raft log {self.name} is damaged: entry {index} is missing")
        return entry
