"""Comparison of two loads of one log, used to verify a snapshot against a full replay."""

from __future__ import annotations

from copy import deepcopy
from functools import cache
from typing import Final

from capability.frontier import row_of
from capability.ids import WorknodeId
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.eviction import links_of
from mesh.replica.state.paged_index import PageDirectory
from mesh.worknode.state.record import (
    Worknode,
    has_correct_flags,
    is_evictable,
    pack_record,
    unpack_record,
)
from mesh.worknode.state.store import Store

#: Columns of the entry table, and how to describe a difference in each.
_COLUMNS: Final = {
    **dict.fromkeys(("ids", "authors", "leaves", "lanes", "seqs", "hlcs"), "the {} of entries"),
    **dict.fromkeys(("verdicts", "required", "parked", "adopted"), "the {} entries"),
}


def difference(one: EntryStore, other: EntryStore) -> str:
    """
    Name the first part in which *one*, from a snapshot, differs from the replayed *other*.

    The result is empty if they are equal. Cost: O(size of both).
    """
    for column, what in _COLUMNS.items():
        if getattr(one.table, column) != getattr(other.table, column):
            return what.format(column)
    if _rows(one) != _rows(other):
        return "the lengths of the logs"
    if one.store.origins != other.store.origins:
        return "the origins"
    if list(one.store.tree.moves()) != list(other.store.tree.moves()):
        return "the moves"
    return _state_difference(one, other) or _directory_difference(one, other)


def _directory_difference(one: EntryStore, other: EntryStore) -> str:
    """
    Name a difference between a snapshot's index of entries and the replayed log, or "".

    A malicious sender could omit a page from the index to hide its entries from a revocation.
    """
    if any(entry != other.read(n) for n, entry in one.kept.items()):
        return "the authority entries or the heads of the logs"
    if one.table.past.count:
        claimed = deepcopy(one.table.past.contents)
        actual = PageDirectory()
        one.table.paged(claimed)
        other.table.paged(actual)
        # Other zlib versions compress differently. Checksums were verified when the pages were
        # read.
        for contents in (claimed, actual):
            contents.full = [summary._replace(checksum=0) for summary in contents.full]
        if claimed != actual:
            return "the page directory"
    return ""


def _state_difference(one: EntryStore, other: EntryStore) -> str:
    for entry_store in (one, other):
        entry_store.hash.update(entry_store.store)
        entry_store.claims.refresh()
    if one.hash.value(0) != other.hash.value(0) or _leaves(one) != _leaves(other):
        return "the state"
    if len(set(one.store.worknodes)) != len(one.store.worknodes) or not _has_all_links(one.store):
        return "the index of finished tasks"
    # The snapshot also stores hashes, which may not match the records stored with them.
    for here, there in ((one, other), (other, one)):
        for node, record in here.store.worknodes.items():
            packed = here.store.worknodes.packed(node)
            is_evicted = node in here.store.worknodes.finished
            if packed and (
                not has_correct_flags(packed, record, here.store.order)
                or (is_evicted and not is_evictable(packed[0]))
            ):
                return f"the flags of the item {node.hex()[:8]}"
            if _normalized(record) != _normalized(there.store.worknodes.get(node) or Worknode()):
                return f"the item {node.hex()[:8]}"
    return "" if one.claims.open == other.claims.open else "the open claims"


def _has_all_links(store: Store) -> bool:
    """Return whether the index of evicted items lists all their dependencies and file hashes."""
    finished = store.worknodes.finished
    indexed = cache(lambda target, by_field: set(finished.linking_to(target, by_field)))
    return all(
        node in indexed(target, by_field)
        for node in finished
        for by_field, target in links_of(store, node)
    )


def _leaves(entry_store: EntryStore) -> dict[WorknodeId, bytes | None]:
    finished = entry_store.store.worknodes.finished
    return {**{node: finished.leaf(node) for node in finished}, **entry_store.hash.leaves}


def _rows(entry_store: EntryStore) -> list[object]:
    return [
        row_of(entry_store.ledger, author, lane)
        for author, lane in sorted(entry_store.ledger.lanes())
    ]


def _normalized(record: Worknode) -> object:
    """Return a copy of an item for comparison, with its task history in a canonical order."""
    rested = unpack_record(pack_record(record))
    rested.steps.sort(key=lambda step: step.at)
    return rested


def same_waiting_ops(one: EntryStore, other: EntryStore) -> bool:
    """
    Whether two loads of a log have the same operations waiting for the same items' creation.

    Two correct loads can differ in this alone: after a fork or revocation removes item creations,
    an operation may wait for several missing ancestors, and is checked again when the first
    arrives.
    """
    return _waiting(one) == _waiting(other)


def _waiting(entry_store: EntryStore) -> set[tuple[WorknodeId, int, int]]:
    should_apply = entry_store.table.should_apply
    waiting = entry_store.fold.waiting.items()
    return {(node, n, index) for node, ops in waiting for n, index in ops if should_apply(n)}
