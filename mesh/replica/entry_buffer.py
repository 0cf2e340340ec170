"""
Buffers for entries that cannot be stored yet: after a gap, or from an unknown author.

Both buffers are limited in entries and bytes, and contain only entries with verified signatures. On
overflow, the oldest entry of the author using the most space is evicted, so a flood on any link
cannot displace an author with few entries. Anti-entropy fetches evicted entries again. The buffers
never apply backpressure, because that would block the anti-entropy that drains them.
"""

from __future__ import annotations

from heapq import heappop, heappush

from capability.entry import Entry
from capability.ids import NodeKey
from crdt.classes import define, field

LaneKey = tuple[NodeKey, int]


@define
class EntryBuffer:
    """
    A size-limited buffer for received entries that cannot be stored yet.

    When it is full, the oldest entry of the author using the most space is evicted.
    """

    entries_max: int
    bytes_max: int
    entries: dict[bytes, Entry] = field(factory=dict)
    size: int = 0
    evicted: int = 0
    _lanes: dict[LaneKey, dict[int, dict[bytes, None]]] = field(factory=dict)
    #: Per author, ids in arrival order with their charge: the entry's size, but at least the byte
    #: limit divided by `entries_max`.
    _shares: dict[NodeKey, dict[bytes, int]] = field(factory=dict)
    _charged: dict[NodeKey, int] = field(factory=dict)
    #: (charge, author), greatest first. Stale items are skipped.
    _greatest: list[tuple[int, NodeKey]] = field(factory=list)

    def __len__(self) -> int:
        return len(self.entries)

    def put(self, entry: Entry) -> bool:
        """Buffer an entry, evicting others if full. Return whether it is new. Cost: O(log n)."""
        if entry.id in self.entries:
            return False
        author = entry.header.author
        self.entries[entry.id] = entry
        self.size += len(entry.body)
        seqs = self._lanes.setdefault((author, entry.header.lane), {})
        seqs.setdefault(entry.header.seq, {})[entry.id] = None
        charge = max(len(entry.body), self.bytes_max // self.entries_max)
        self._shares.setdefault(author, {})[entry.id] = charge
        self._charge(author, charge)
        while len(self.entries) > self.entries_max or self.size > self.bytes_max:
            self.take(next(iter(self._shares[self._largest_author()])))
            self.evicted += 1
        return True

    def _charge(self, author: NodeKey, charge: int) -> None:
        total = self._charged.pop(author, 0) + charge
        if total:
            self._charged[author] = total
            heappush(self._greatest, (-total, author))

    def _largest_author(self) -> NodeKey:
        """Return the author whose entries use the most buffer space; the lowest key wins a tie."""
        if len(self._greatest) > 4 * len(self.entries) + 4:
            self._greatest = sorted((-total, author) for author, total in self._charged.items())
        while self._charged.get(self._greatest[0][1]) != -self._greatest[0][0]:
            heappop(self._greatest)
        return self._greatest[0][1]

    def take(self, entry_id: bytes) -> Entry:
        """Remove and return one entry."""
        entry = self.entries.pop(entry_id)
        self.size -= len(entry.body)
        author = entry.header.author
        share = self._shares[author]
        self._charge(author, -share.pop(entry_id))
        if not share:
            del self._shares[author]
        key = (author, entry.header.lane)
        seqs = self._lanes[key]
        ids = seqs[entry.header.seq]
        del ids[entry_id]
        if not ids:
            del seqs[entry.header.seq]
            if not seqs:
                del self._lanes[key]
        return entry

    def at(self, key: LaneKey, seq: int) -> list[bytes]:
        """Return the ids of the entries buffered at *seq* of the lane *key*."""
        return list(self._lanes.get(key, {}).get(seq, ()))

    def lowest_seq(self, author: NodeKey, lane: int) -> int:
        """Return the lowest buffered seq of a lane, or 0."""
        return min(self._lanes.get((author, lane), ()), default=0)

    def of_author(self, author: NodeKey) -> list[bytes]:
        """Return the ids of an author's buffered entries, ordered by lane and seq."""
        ids: list[bytes] = []
        for lane in (0, 1):
            seqs = self._lanes.get((author, lane), {})
            for seq in sorted(seqs):
                ids.extend(seqs[seq])
        return ids

    def lanes(self) -> list[LaneKey]:
        """Return the lanes that have buffered entries, sorted."""
        return sorted(self._lanes)
