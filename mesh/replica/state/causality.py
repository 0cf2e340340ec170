"""
Causal order between entries.

Each data entry lists as its heads the latest entry of every other node that arrived since its
author's previous entry. Its causal past is everything reachable through heads and its own log.
Timestamps increase along every such edge, so a search can skip anything older than its target.

An entry has room for `HEADS_MAX` heads. If more nodes have written, it omits each head that entries
of two other authors, its *witnesses*, already list. Each witness is in turn listed or has two
witnesses, so an omitted head stays reachable even on a replica that lacks any one log.

Source: Schwarz, Mattern, "Detecting causal relationships in distributed computations", 1994.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final

from capability.entry import LANE_DATA
from capability.ids import NodeKey
from capability.limits import HEADS_MAX
from crdt.codec import INT_MAX
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.witnesses import WITNESSES_MIN

#: Recent entries scanned one by one; without a limit, a new member would scan the whole log. An
#: estimate.
_NEAR: Final = 256


def heads_of(entry_store: EntryStore, author: NodeKey, *, before: int) -> tuple[bytes, ...]:
    """
    Return the heads, or causal dependencies, to list in a new entry by *author*.

    *before* is the new entry's number in the local log.

    Cost: O(entries since the author's last one), or O(logs) if there are many.
    """
    heads = _latest_arrivals(entry_store, author, before)
    if len(heads) > HEADS_MAX:
        # Newest first, so that the limit never cuts off the witness of an omitted newer head.
        needed = (n for n in heads if not _is_implied(entry_store, n))
        heads = list(islice(needed, HEADS_MAX))
    return tuple(entry_store.table.ids[n] for n in heads)


def _latest_arrivals(entry_store: EntryStore, author: NodeKey, before: int) -> list[int]:
    """Return each other author's latest valid data entry since that of *author*, newest first."""
    table = entry_store.table
    found = dict[NodeKey, int]()
    for n in _backwards(entry_store, author, before):
        if table.lanes[n] != LANE_DATA:
            continue
        if table.authors[n] == author:
            break
        if table.should_apply(n):
            found.setdefault(table.authors[n], n)
    return list(found.values())


def _is_implied(entry_store: EntryStore, n: int) -> bool:
    witnesses = entry_store.witnesses.of(entry_store.table.ids[n])
    return sum(_leads_to(entry_store, witness, n) for witness in witnesses) >= WITNESSES_MIN


def _leads_to(entry_store: EntryStore, witness: int, n: int) -> bool:
    """Whether a search from the latest entry in the log of *witness* is sure to reach entry *n*."""
    table = entry_store.table
    lane = entry_store.ledger.lane(table.authors[witness], LANE_DATA)
    is_one_chain = lane is not None and lane.fork_seq is None
    # Admission does not check an entry's timestamp against those of its heads.
    is_later = table.hlcs[witness] > table.hlcs[n]
    return is_one_chain and is_later and table.should_apply(witness)


def _backwards(entry_store: EntryStore, author: NodeKey, before: int) -> Iterator[int]:
    """Yield numbers below *before*: all recent ones, then those that may end a lane."""
    table = entry_store.table
    far = max(before - 1 - _NEAR, 0)
    yield from range(before - 1, far, -1)
    last: list[int] = []
    for by, number in entry_store.ledger.lanes() if far else ():
        if number == LANE_DATA and (lane := entry_store.ledger.lane(by, number)) is not None:
            last += map(table.number.__getitem__, lane.branches)
            seqs = range(len(lane), max(lane.floor - 1, 0), -1)
            main = (table.number[lane.at(seq)] for seq in seqs)
            last += islice((n for n in main if by == author or table.should_apply(n)), 1)
    yield from sorted((n for n in last if n <= far), reverse=True)


def has_seen(entry_store: EntryStore, later: int, earlier: int) -> bool:
    """Return whether entry number *earlier* is known to causally precede entry *later*."""
    return seen_before(entry_store, later, earlier) is True


def seen_before(entry_store: EntryStore, later: int, earlier: int) -> bool | None:
    """
    Return whether the author of entry number *later* had already seen entry *earlier*.

    None means that this depends on an entry that is pruned, absent or not sealed. For entries
    that list no causal dependencies, such as those of the first release, only the author's own log
    is considered.

    Cost: at worst O(entries with timestamps between the two).
    """
    table = entry_store.table
    author = table.authors[earlier]
    seq = table.seqs[earlier]
    hlc = table.hlcs[earlier]

    ledger = entry_store.ledger
    recorded = ledger.pruning.manifest.seen.get(table.ids[earlier]) if ledger.pruning else None
    first_seqs = recorded or {author: seq}

    def follows(n: int) -> bool:
        return table.seqs[n] >= first_seqs.get(table.authors[n], INT_MAX)

    def is_settled(n: int) -> bool:
        return table.seqs[n] <= ledger.floor((table.authors[n], table.lanes[n]))

    # Up to the floors, the manifest has every sighting of a gate. Nothing there saw a later entry.
    ends_at_floors = ledger.pruning is not None and (bool(recorded) or not is_settled(earlier))

    if follows(later):
        return True
    if not table.ids[later]:
        return None
    visited: set[int] = set()
    todo = [later]
    is_complete = True
    while todo:
        n = todo.pop()
        if n in visited or table.hlcs[n] <= hlc or (ends_at_floors and is_settled(n)):
            continue
        visited.add(n)
        parents = _parents(entry_store, n)
        known = [table.number[parent] for parent in parents if parent in table.number]
        if any(map(follows, known)):
            return True
        is_complete = is_complete and len(known) == len(parents)
        todo += known
    return False if is_complete else None


def _parents(entry_store: EntryStore, n: int) -> tuple[bytes, ...]:
    """Return the ids of an entry's heads, and then of its predecessor, which is searched first."""
    entry = entry_store.read(n)
    data = entry_store.data_of(entry)
    heads = () if data is None else data.refs[: data.nheads]
    # By id, not by position: in a forked log, replicas differ in the branch that they stored first.
    return (*heads, entry.header.prev) if entry.header.seq > 1 else heads
