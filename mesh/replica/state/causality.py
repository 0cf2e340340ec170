"""
Causal order between entries.

Each data entry lists as its heads the latest entry of every other node that arrived since its
author's previous entry. Its causal past is everything reachable through heads and its own log.
Timestamps increase along every such edge, so a search can skip anything older than its target.

Source: Schwarz, Mattern, "Detecting causal relationships in distributed computations", 1994.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final

from capability.data_body import Data
from capability.entry import LANE_DATA
from capability.ids import NodeKey
from capability.limits import HEADS_MAX
from mesh.replica.state.entry_store import EntryStore

#: Recent entries scanned one by one; without a limit, a new member would scan the whole log. An
#: estimate.
_NEAR: Final = 256


def heads_of(entry_store: EntryStore, author: NodeKey, *, before: int) -> tuple[bytes, ...]:
    """
    Return the heads, or causal dependencies, to list in a new entry by *author*.

    These are the ids of the latest valid data entries of up to `HEADS_MAX` other authors that
    arrived since its previous one. *before* is the new entry's number in the local log.

    Cost: O(entries since the author's last one), or O(logs) if there are many.
    """
    table, found = entry_store.table, dict[NodeKey, bytes]()
    for n in _backwards(entry_store, author, before):
        if table.lanes[n] != LANE_DATA:
            continue
        if table.authors[n] == author or len(found) == HEADS_MAX:
            break
        if table.should_apply(n):
            found.setdefault(table.authors[n], table.ids[n])
    return tuple(found.values())


def _backwards(entry_store: EntryStore, author: NodeKey, before: int) -> Iterator[int]:
    """Yield numbers below *before*: all recent ones, then those that may end a lane."""
    table, far = entry_store.table, max(before - 1 - _NEAR, 0)
    yield from range(before - 1, far, -1)
    last: list[int] = []
    for by, number in entry_store.ledger.lanes() if far else ():
        if number == LANE_DATA and (lane := entry_store.ledger.lane(by, number)) is not None:
            last += map(table.number.__getitem__, lane.branches)
            main = (table.number[lane.at(seq)] for seq in range(len(lane), 0, -1))
            last += islice((n for n in main if by == author or table.should_apply(n)), 1)
    yield from sorted((n for n in last if n <= far), reverse=True)


def has_seen(entry_store: EntryStore, later: int, earlier: int) -> bool:
    """Return whether entry number *earlier* is known to causally precede entry *later*."""
    return seen_before(entry_store, later, earlier) is True


def seen_before(entry_store: EntryStore, later: int, earlier: int) -> bool | None:
    """
    Return whether the author of entry number *later* had already seen entry *earlier*.

    None means that this depends on an entry that has not arrived or is not sealed yet. For entries
    that list no causal dependencies, such as those of the first release, only the author's own log
    is considered.

    Cost: at worst O(entries with timestamps between the two).
    """
    table = entry_store.table
    author, seq, hlc = table.authors[earlier], table.seqs[earlier], table.hlcs[earlier]

    def follows(n: int) -> bool:
        return table.authors[n] == author and table.seqs[n] >= seq

    visited: dict[NodeKey, int] = {}
    todo, is_complete = [later], True
    while todo and not follows(todo[-1]):
        n = todo.pop()
        if not table.ids[n]:
            return None
        lane = entry_store.ledger.lane(table.authors[n], LANE_DATA)
        assert lane is not None, "it is held"
        last = table.seqs[n]
        for at in range(last, visited.get(table.authors[n], 0), -1):
            here = table.number[lane.at(at)]
            if table.hlcs[here] <= hlc:
                break
            data: Data | None = entry_store.data_of(entry_store.read(here))
            heads = () if data is None else data.refs[: data.nheads]
            known = [table.number[head] for head in heads if head in table.number]
            if any(map(follows, known)):
                return True
            is_complete = is_complete and len(known) == len(heads)
            todo += known
        visited[table.authors[n]] = max(last, visited.get(table.authors[n], 0))
    return True if todo else False if is_complete else None
