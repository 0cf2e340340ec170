"""
Sightings: from which seq on each data lane had seen each definition of a gate.

A gate binds only work that causally follows it. The entries that prove this may be pruned, so the
manifest records the answers (`mesh.replica.state.causality` reads them). It does the same for the
writes that an archiving has missed, which thus stay known as such.

A late entry may list a head that is already pruned. Its author then counts as having seen every
earlier gate, since a result in doubt stays in review.
"""

from __future__ import annotations

from collections.abc import Generator
from collections.abc import Set as AbstractSet

from capability.data_body import Data
from capability.entry import LANE_DATA, Entry
from capability.ids import NodeKey
from crdt.classes import define, field
from mesh.replica.pruning.choice import Floors
from mesh.replica.state.entry_store import EntryStore
from mesh.worknode.lifecycle import gates


@define
class Sightings:
    """Collects the causal links of the data entries up to the floors, and then follows them."""

    entry_store: EntryStore
    floors: Floors
    #: The entries that are treated like those of gates.
    sighted: AbstractSet[int] = frozenset()
    #: The timestamp, local number and heads of each entry.
    _entries: list[tuple[int, int, tuple[bytes, ...]]] = field(factory=list)
    _seen: dict[bytes, dict[NodeKey, int]] = field(factory=dict)

    def add(self, n: int, entry: Entry, data: Data, *, stays: bool) -> None:
        header = entry.header
        earlier = self.entry_store.ledger.pruning
        is_new = earlier is None or header.seq > earlier.manifest.floor(header.author, header.lane)
        if data.nheads and is_new:
            self._entries.append((header.hlc, n, data.refs[: data.nheads]))
        if stays and (n in self.sighted or any(it.startswith(gates.PREFIX) for it in data.names)):
            known = earlier.manifest.seen.get(entry.id, {}) if earlier else {}
            self._seen[entry.id] = {**known, header.author: header.seq}

    def follow(self) -> Generator[None, None, dict[bytes, dict[NodeKey, int]]]:
        """Return `Manifest.seen`. Timestamps increase along causal links, so one pass is enough."""
        table = self.entry_store.table
        defined = [(table.hlcs[table.number[gate]], seqs) for gate, seqs in self._seen.items()]
        for hlc, n, heads in sorted(self._entries) if self._seen else ():
            author = table.authors[n]
            seq = table.seqs[n]
            unseen = [it for at, it in defined if at < hlc and it.get(author, seq + 1) > seq]
            numbers = [head for head in map(table.number.get, heads) if head] if unseen else []
            places = [(table.authors[head], table.seqs[head]) for head in numbers]
            settled = sum(at <= self.floors.seq((by, LANE_DATA)) for by, at in places)
            is_in_doubt = settled < len(heads)
            for first_seqs in unseen:
                if is_in_doubt or any(first_seqs.get(by, at + 1) <= at for by, at in places):
                    first_seqs[author] = seq
            yield
        return self._seen
