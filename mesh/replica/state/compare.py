"""Whether two loads of one log have come to the same: how a start from a snapshot is proved."""

from __future__ import annotations

from copy import deepcopy
from typing import Final

from capability.frontier import row_of
from capability.ids import WorknodeId
from mesh.replica.state.entry_store import Held
from mesh.replica.state.paged_index import Contents
from mesh.worknode.record import Worknode, is_marked_rightly, pack_record, unpack_record

#: Columns of the table, and what is different if they are.
_COLUMNS: Final = {
    **dict.fromkeys(("ids", "authors", "leaves", "lanes", "seqs", "hlcs"), "the {} of entries"),
    **dict.fromkeys(("verdicts", "required", "parked", "adopted"), "what is {}"),
}


def difference(one: Held, other: Held) -> str:
    """What *one*, of a snapshot, shows otherwise than *other*; empty if nothing. Cost: O(both)."""
    for column, what in _COLUMNS.items():
        if getattr(one.table, column) != getattr(other.table, column):
            return what.format(column)
    if _rows(one) != _rows(other):
        return "how far the logs go"
    if one.store.births != other.store.births:
        return "the births"
    if list(one.store.tree.moves()) != list(other.store.tree.moves()):
        return "the moves"
    return _other_state(one, other) or _other_register(one, other)


def _other_register(one: Held, other: Held) -> str:
    """Who lends could leave a page out of the contents, so that a revocation would miss it."""
    if any(entry != other.read(n) for n, entry in one.kept.items()):
        return "the acts, or the ends of lanes"
    if one.table.past.count:
        said, true = deepcopy(one.table.past.contents), Contents()
        one.table.paged(said)
        other.table.paged(true)
        # Another zlib packs a page to other bytes; the sums were looked at as each was read.
        for contents in (said, true):
            contents.full = [summary._replace(checksum=0) for summary in contents.full]
        if said != true:
            return "what stands in which page"
    return ""


def _other_state(one: Held, other: Held) -> str:
    for held in (one, other):
        held.hash.update(held.store)
        held.claims.look()
    if one.hash.value(0) != other.hash.value(0) or one.hash.leaves != other.hash.leaves:
        return "the state"
    # Their hashes are in the snapshot, too, and need not be those of what is beside them.
    for here, there in ((one, other), (other, one)):
        for node, record in here.store.worknodes.items():
            packed = here.store.worknodes.packed(node)
            if packed and not is_marked_rightly(packed, record, here.store.order):
                return f"what is said of the Worknode {node.hex()[:8]}"
            if _told(record) != _told(there.store.worknodes.get(node) or Worknode()):
                return f"the Worknode {node.hex()[:8]}"
    return "" if one.claims.open == other.claims.open else "the open claims"


def _rows(held: Held) -> list[object]:
    return [row_of(held.ledger, author, lane) for author, lane in sorted(held.ledger.lanes())]


def _told(record: Worknode) -> object:
    """A record as it is at rest, whatever order its steps have come in."""
    rested = unpack_record(pack_record(record))
    rested.steps.sort(key=lambda step: step.at)
    return rested


def waits_alike(one: Held, other: Held) -> bool:
    """
    Whether the same operations wait for the same births.

    Two loads may differ in this alone: once births were forgotten an operation may wait for more
    than one of those that its path lacks, and is judged again when the first of them comes.
    """
    return _waiting(one) == _waiting(other)


def _waiting(held: Held) -> set[tuple[WorknodeId, int, int]]:
    counts, waiting = held.table.counts, held.fold.waiting.items()
    return {(node, n, index) for node, ops in waiting for n, index in ops if counts(n)}
