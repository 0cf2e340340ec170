"""
When the keeper received the entries that came late, since a pruning counts their age from then.

A lane arrives in order, so a row `[seq, at_ms]` says that the author's entries from *seq* on did
not arrive before *at_ms*. Entries that arrive in time need no row.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from itertools import pairwise
from typing import Final, NamedTuple

from capability.entry import LANE_DATA, Entry
from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field
from crdt.codec import decode, encode
from crdt.errors import CodecError
from crdt.hlc import milliseconds
from mesh.core.ports import LogReader
from mesh.core.records import PutMeta
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.fold import touched_by

#: An entry that is older on arrival is late. It is also the precision of the rows. A guess.
LATE_MS: Final = 5_000
#: Rows per author. Beyond that, some entries count as having arrived later than they did.
ROWS_MAX: Final = 64


class _Row(NamedTuple):
    seq: int
    at_ms: int


def meta_key(author: NodeKey) -> str:
    return f"arrivals {author.hex()}"


@define
class Arrivals:
    """The rows in a node's metadata."""

    reader: LogReader
    _rows: dict[NodeKey, list[_Row]] = field(factory=dict)

    def note(self, entries: Iterable[Entry], wall_ms: int) -> list[PutMeta]:
        """Return the records to store with *entries*, which have just arrived."""
        records = []
        for header in (entry.header for entry in entries):
            rows = self._rows_of(header.author)
            last_ms = rows[-1].at_ms if rows else 0
            is_late = header.lane == LANE_DATA and milliseconds(header.hlc) < wall_ms - LATE_MS
            if last_ms > wall_ms + LATE_MS:
                # The clock has been set back. A time in the future would hold work for too long.
                rows[:] = [_Row(row.seq, min(row.at_ms, wall_ms)) for row in rows]
            elif is_late and wall_ms - last_ms >= LATE_MS:
                rows.append(_Row(header.seq, wall_ms))
                _thin(rows, wall_ms)
            else:
                continue
            records.append(PutMeta(meta_key(header.author), encode([*map(tuple, rows)])))
        return records

    def late_items(
        self, entry_store: EntryStore, before_ms: int
    ) -> Generator[None, None, set[WorknodeId]]:
        """Return the items of the entries that were written before *before_ms*, but came later."""
        items = set[WorknodeId]()
        table = entry_store.table
        for author, number in list(entry_store.ledger.lanes()):
            rows = self._rows_of(author) if number == LANE_DATA else []
            seqs = [row.seq for row in rows if row.at_ms >= before_ms]
            lane = entry_store.ledger.lane(author, number)
            for _, entry_id in lane.stored_from(min(seqs)) if lane and seqs else ():
                n = table.number[entry_id]
                if milliseconds(table.hlcs[n]) < before_ms:
                    items.update(touched_by(entry_store.data_at(n)))
                yield
        return items

    def _rows_of(self, author: NodeKey) -> list[_Row]:
        if author not in self._rows:
            self._rows[author] = _decode(self.reader.meta(meta_key(author)) or b"")
        return self._rows[author]


def _thin(rows: list[_Row], wall_ms: int) -> None:
    """Join the two rows that are closest for their age, at the time of the later one."""
    if len(rows) > ROWS_MAX:
        gaps = [(b.at_ms - a.at_ms) / max(1, wall_ms - a.at_ms) for a, b in pairwise(rows)]
        at = gaps.index(min(gaps))
        first, second = rows[at : at + 2]
        rows[at : at + 2] = [_Row(min(first.seq, second.seq), max(first.at_ms, second.at_ms))]


def _decode(data: bytes) -> list[_Row]:
    """Ignore whatever is malformed."""
    try:
        value = decode(data, size_max=len(data))
    except CodecError:
        return []
    rows = []
    for row in value if isinstance(value, tuple) else ():
        match row:
            case (int(seq), int(at_ms)) if seq > 0:
                rows.append(_Row(seq, at_ms))
    return rows
