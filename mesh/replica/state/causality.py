"""
What had been seen when something was written: before, after, or at the same time.

Each data entry names as heads the last entry of every other node that has come since its author's
one before, so that its causal past is what can be reached over heads and its own log. Stamps grow
along every step of that, so nothing older than what is asked for need be looked at.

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
from mesh.replica.state.entry_store import Held

#: Entries that are looked at one by one: a new member would go through the whole log. A guess.
_NEAR: Final = 256


def heads_of(held: Held, author: NodeKey, *, before: int) -> tuple[bytes, ...]:
    """
    What *author* has seen since its last entry, at most `HEADS_MAX`, for one numbered *before*.

    Cost: O(entries that have come since then), and O(lanes) if these are many.
    """
    table, found = held.table, dict[NodeKey, bytes]()
    for n in _backwards(held, author, before):
        if table.lanes[n] != LANE_DATA:
            continue
        if table.authors[n] == author or len(found) == HEADS_MAX:
            break
        if table.counts(n):
            found.setdefault(table.authors[n], table.ids[n])
    return tuple(found.values())


def _backwards(held: Held, author: NodeKey, before: int) -> Iterator[int]:
    """Numbers below *before*: all that are near, and then those that may be the last of a lane."""
    table, far = held.table, max(before - 1 - _NEAR, 0)
    yield from range(before - 1, far, -1)
    last: list[int] = []
    for by, number in held.ledger.lanes() if far else ():
        if number == LANE_DATA and (lane := held.ledger.lane(by, number)) is not None:
            last += map(table.number.__getitem__, lane.branches)
            main = (table.number[lane.at(seq)] for seq in range(len(lane), 0, -1))
            last += islice((n for n in main if by == author or table.counts(n)), 1)
    yield from sorted((n for n in last if n <= far), reverse=True)


def has_seen(held: Held, later: int, earlier: int) -> bool:
    """
    Whether the author of entry *later* had seen *earlier* when he wrote it; local numbers.

    Of entries that name no heads, as those of the first version, only the log itself is known.
    Cost: O(entries stamped between the two).
    """
    table = held.table
    author, seq, hlc = table.authors[earlier], table.seqs[earlier], table.hlcs[earlier]
    looked: dict[NodeKey, int] = {}
    todo = [later]
    while todo:
        n = todo.pop()
        if table.authors[n] == author and table.seqs[n] >= seq:
            return True
        lane = held.ledger.lane(table.authors[n], LANE_DATA)
        assert lane is not None, "it is held"
        last = table.seqs[n]
        for at in range(last, looked.get(table.authors[n], 0), -1):
            here = table.number[lane.at(at)]
            if table.hlcs[here] <= hlc:
                break
            data: Data | None = held.data_of(held.read(here))
            heads = () if data is None else data.refs[: data.nheads]
            todo += [table.number[head] for head in heads if head in table.number]
        looked[table.authors[n]] = max(last, looked.get(table.authors[n], 0))
    return False
