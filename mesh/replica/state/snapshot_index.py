"""
The entry table and ledger within a snapshot, which let start-up skip reading the log.

The index is written only if no lane has forked, which is the usual case. It contains all authority
entries, which are few, and the last entry of each data lane. The rest stays in the table's pages
(`mesh.replica.state.paged_index`). Verdicts do not depend on arrival order, so the restored ledger
agrees with the snapshot.
"""

from __future__ import annotations

from collections.abc import Iterator
from operator import index
from typing import Any

from capability.entry import LANE_AUTHORITY, LANE_DATA, decode_entry
from capability.ids import NodeKey
from capability.lane import Lane
from capability.verdict import Verdict
from crdt.codec import Value
from mesh.replica.state.entry_index import EntryTable
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.paged_index import (
    PagedEntries,
    PageDirectory,
    PagedLane,
    Summary,
    numbers_of,
)

#: Pages of the table by number.
Pages = tuple[tuple[int, bytes], ...]


def dump(entry_store: EntryStore) -> tuple[Value, Pages]:
    """
    Return the entry table for a snapshot, and its newly filled pages.

    The table is None if a lane is not a plain chain, as after a fork. The pages are considered
    saved from now on. Cost: O(authority entries + lanes + entries since the last call).
    """
    table = entry_store.table
    ledger = entry_store.ledger
    lanes = [lane for key in ledger.lanes() if (lane := ledger.lane(*key)) is not None]
    if not all(lane.is_plain for lane in lanes):
        return None, ()
    tips = (table.number[lane.tip[1]] for lane in lanes if lane.height)
    entry_store.kept = {
        n: entry_store.read(n) for n in sorted({*_positions_of(table.lanes, LANE_AUTHORITY), *tips})
    }
    contents = table.past.contents
    filled, rest = table.paged(contents)
    found = (
        tuple(contents.full),
        tuple((by, tuple(seqs), tuple(pages)) for by, (seqs, pages) in contents.starts.items()),
        tuple((leaf, tuple(pages)) for leaf, pages in contents.cited.items()),
        rest,
        tuple((n, entry.encode()) for n, entry in entry_store.kept.items()),
    )
    return found, filled


def restore(
    entry_store: EntryStore, found: Any, *, verdicts: bytes, required: bytes, adopted: int
) -> None:
    """
    Restore a snapshot's index of entries, and its grants, into an empty entry store.

    Raises:
        LookupError, TypeError, ValueError, AssertionError, FormError: The data is malformed.
    """
    *listed, rest, kept = found
    table = entry_store.table
    contents = _contents(*listed)
    past = PagedEntries(len(verdicts) - 1, contents, entry_store.reader.table_page, table.lanes)
    last = numbers_of(len(contents.full))
    if past.count + 1 not in last:
        raise ValueError(
            f"the snapshot lists {len(contents.full)} full index pages, which does not match "
            f"its {past.count} log entries"
        )
    table.begin_after(past)
    table.lanes += bytes((LANE_DATA,)) * past.count
    table.required, table.verdicts = bytearray(required), bytearray(verdicts)
    table.adopted.update(_positions_of(table.verdicts, adopted))
    for n in table.adopted:
        table.verdicts[n] = Verdict.COUNTS
    ledger = entry_store.ledger
    is_pruned = ledger.pruning is not None
    entry_store.kept = {n: decode_entry(data, may_be_blanked=is_pruned) for n, data in kept}
    for n, entry in entry_store.kept.items():
        header = entry.header
        if not max(1, header.seq - ledger.floor((header.author, header.lane))) <= n <= table.last:
            raise ValueError(f"the snapshot has a log entry at the impossible position {n}")
        table.number[entry.id], table.lanes[n] = n, entry.header.lane
    if past.count in last:
        past.partial = past.decode(len(contents.full), rest)
    _restore_ledger(entry_store)


def _contents(full: Any, starts: Any, cited: Any) -> PageDirectory:
    """
    Decode a snapshot's directory of log index pages, which may come from an untrusted peer.

    Raises TypeError if a number is not an integer.
    """
    return PageDirectory(
        [Summary(*map(index, summary)) for summary in full],
        {by: ([*map(index, seqs)], [*map(index, pages)]) for by, seqs, pages in starts},
        {leaf: [*map(index, pages)] for leaf, pages in cited},
    )


def _restore_ledger(entry_store: EntryStore) -> None:
    table = entry_store.table
    ledger = entry_store.ledger
    tips = []
    count = 0 if ledger.pruning is None else ledger.pruning.manifest.count
    for entry in entry_store.kept.values():
        beyond_floor = entry.header.seq - ledger.floor((entry.header.author, entry.header.lane))
        if entry.header.lane == LANE_AUTHORITY:
            ledger.add(entry)
            count += beyond_floor > 0
        else:
            tips.append(entry)
            count += beyond_floor
    if count != table.last:
        raise ValueError(f"the logs in the snapshot do not add up to its {table.last} entries")
    doubted = _invalid_or_adopted(table)
    for tip in tips:
        author = tip.header.author
        floor = ledger.floor((author, LANE_DATA))
        lane = Lane.ending_with(ledger.mesh_id, tip, PagedLane(table.past, author), floor)
        entry_store.ledger.restore(author, lane, doubted.get(author, ()))


def _invalid_or_adopted(table: EntryTable) -> dict[NodeKey, list[int]]:
    """Return, by author, the seqs of data entries that are invalid or adopted."""
    others = (verdict for verdict in Verdict if verdict is not Verdict.COUNTS)
    found: dict[NodeKey, list[int]] = {}
    for n in sorted(table.adopted.union(*(_positions_of(table.verdicts, one) for one in others))):
        if table.lanes[n] == LANE_DATA:
            found.setdefault(table.authors[n], []).append(table.seqs[n])
    return found


def _positions_of(column: bytearray, value: int) -> Iterator[int]:
    """Yield the entry numbers at which *column* equals *value*; fastest if there are few."""
    n = 0
    while (n := column.find(value, n + 1)) > 0:
        yield n
