"""
Snapshots of the materialized state, which start-up reads instead of replaying the log.

A snapshot records the fold's version and the verdicts that it depends on. Where those differ from
the ledger's current verdicts, the affected items are rebuilt. Finished tasks and old origins are
not part of it: it refers to their pages, which are written once (`mesh.worknode.state.page_store`).
"""

from __future__ import annotations

from collections import deque
from itertools import chain, starmap
from typing import Any, Final

from capability.errors import FormError
from capability.ids import WORKNODE_BYTES, WorknodeId
from capability.verdict import Verdict
from crdt.classes import frozen
from crdt.codec import decode_trusted, decode_unsigned, encode_trusted
from crdt.errors import CrdtError
from crdt.tree import MovableTree, Move
from mesh.core.errors import DamagedRecord
from mesh.core.records import PutSnapshot
from mesh.replica.state import snapshot_index
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.eviction import prepare_snapshot
from mesh.replica.state.fold import touched_by
from mesh.worknode.state.finished_tasks import upgraded
from mesh.worknode.state.origin_index import OriginPage
from mesh.worknode.state.pages import Page, split_joined
from mesh.worknode.state.store import Store

#: Increment this when the meaning of an operation or the snapshot format changes.
FOLD_VERSION: Final = 9
#: The format in which only tasks are evicted. It is read, but no longer written.
FOLD_VERSION_TASKS_ONLY: Final = 8
#: The format of 0.1.0, which lacks the last part. It is read, but no longer written.
FOLD_VERSION_UNPAGED: Final = 7
_DEPTH_MAX: Final = 8
#: An extra verdict value: valid under an authority other than the author's.
_ADOPTED: Final = 1 + max(Verdict)
#: The exceptions that decoding malformed rows can raise.
DECODE_ERRORS: Final = (
    CrdtError,
    DamagedRecord,
    AttributeError,
    LookupError,
    OverflowError,
    TypeError,
    ValueError,
)


def dump(entry_store: EntryStore, *, rules: int) -> PutSnapshot:
    """
    Evict finished tasks from memory, and return a snapshot of the replica's state to store.

    Cost: O(changes), and a copy of all item ids.
    """
    store = entry_store.store
    deque(prepare_snapshot(entry_store), maxlen=0)
    entry_store.hash.update(store)
    births = tuple((b"".join(page.nodes), page.runs(), page.data) for page in store.origins.pages())
    worknodes = tuple(
        (b"".join(page.nodes), page.leaves, page.marks, page.data)
        for page in store.worknodes.pages(entry_store.hash.leaves)
    )
    waiting = tuple((node, tuple(ops)) for node, ops in sorted(entry_store.fold.waiting.items()))
    verdicts = bytearray(entry_store.table.verdicts)
    for n in entry_store.table.adopted:
        verdicts[n] = _ADOPTED
    parked = tuple(sorted(entry_store.table.parked))
    labels = (FOLD_VERSION, rules, (bytes(verdicts), bytes(entry_store.table.required)), parked)
    entry_store.claims.refresh()
    rows = (births, worknodes, waiting, tuple(sorted(entry_store.claims.open)))
    table, pages = snapshot_index.dump(entry_store)
    moves = tuple((move.key, move.child, move.parent, move.meta) for move in store.tree.moves())
    unapproved = tuple(sorted(store.still_indexed))
    on_disk = (bytes(store.pages.checksums), store.worknodes.finished.dump(), unapproved)
    data = encode_trusted((*labels, *rows, moves, table, on_disk))
    return PutSnapshot(entry_store.table.last, data, pages + store.pages.for_snapshot())


@frozen
class Basis:
    """
    What a snapshot depends on: each entry's verdict, and whether it was required or parked.

    If that has changed since, the items that the entry wrote must be rebuilt.
    """

    verdicts: bytes
    required: bytes
    parked: frozenset[int]


class Unreadable(Exception):
    """The snapshot is malformed. Any state partly restored from it must be discarded."""

    @classmethod
    def because(cls, error: Exception) -> Unreadable:
        return cls(f"the snapshot is malformed: {type(error).__name__}: {error}")


def read(data: bytes, *, n: int, rules: int, is_unverified: bool) -> tuple[Any, ...] | None:
    """Decode a snapshot of the log up to entry *n* into parts; None if incompatible or invalid."""
    try:
        value: Any = (
            decode_unsigned(data, depth_max=_DEPTH_MAX) if is_unverified else decode_trusted(data)
        )
        version, labelled, (verdicts, required), *parts = value
        if version == FOLD_VERSION_UNPAGED:
            version, parts = FOLD_VERSION, [*parts, None]
        elif version == FOLD_VERSION_TASKS_ONLY:
            checksums, finished, unapproved = parts.pop()
            version, parts = FOLD_VERSION, [*parts, (checksums, upgraded(finished), unapproved)]
        is_whole = len(parts) == 8 and len(verdicts) == len(required) == n + 1
    except DECODE_ERRORS:
        return None
    if version != FOLD_VERSION or labelled != rules or not is_whole:
        return None
    return (verdicts, required, *parts)


def restore_log(entry_store: EntryStore, parts: tuple[Any, ...]) -> bool:
    """
    Restore the entry index and the grants from a snapshot, without reading the log.

    Return False if the snapshot contains no index.

    Raises:
        Unreadable: The snapshot has an index, but it is malformed.
    """
    verdicts, required, *_, found, _ = parts
    if found is None:
        return False
    try:
        snapshot_index.restore(
            entry_store, found, verdicts=verdicts, required=required, adopted=_ADOPTED
        )
    except (*DECODE_ERRORS, AssertionError, FormError) as error:
        raise Unreadable.because(error) from error
    return True


def restore(entry_store: EntryStore, parts: tuple[Any, ...]) -> Basis:
    """
    Restore the tree state from a decoded snapshot into an empty store.

    Returns:
        The status of each entry at the time of the snapshot. Pass it to `settle` once the later
        entries are applied.

    Raises:
        Unreadable: The snapshot has this version but is malformed.
    """
    try:
        verdicts, required, parked, births, worknodes, waiting, claimed, moves, _, on_disk = parts
        if on_disk is not None:
            _restore_on_disk(entry_store.store, *on_disk)
        _restore_origins(entry_store.store, births)
        _restore_worknodes(entry_store, worknodes)
        entry_store.store.tree.apply(starmap(Move, moves))
        for node, ops in waiting:
            entry_store.fold.waiting[node] = dict.fromkeys(ops)
        entry_store.claims.restore(claimed)
        return Basis(bytes(verdicts), bytes(required), frozenset(parked))
    except DECODE_ERRORS as error:
        raise Unreadable.because(error) from error


def _restore_on_disk(store: Store, checksums: Any, finished: Any, unapproved: Any) -> None:
    store.pages.checksums += checksums
    store.worknodes.finished.restore(finished)
    store.still_indexed.update(WorknodeId(node) for node in unapproved if type(node) is bytes)


def _restore_origins(store: Store, rows: Any) -> None:
    ids: list[tuple[WorknodeId, ...]] = [split_joined(row[0], WORKNODE_BYTES) for row in rows]
    # Most tasks are the parent of a log. One copy of each id is enough.
    shared = {node: node for node in chain((store.root,), *ids)}
    pages = [
        OriginPage.of_runs(nodes, runs, data, shared)
        for nodes, (_, runs, data) in zip(ids, rows, strict=True)
    ]
    store.origins.restore(pages)
    store.tree.restore(chain.from_iterable(page.families() for page in pages))
    # A snapshot from a peer could contain a cycle of parents, each of which is a grandparent too.
    grandparents = {store.parent(parent) for page in pages for parent in page.parents}
    above = {node: store.parent(node) for node in grandparents if node is not None}
    MovableTree[WorknodeId]().births(
        (node, parent) for node, parent in above.items() if parent is not None
    )


def _restore_worknodes(entry_store: EntryStore, rows: Any) -> None:
    pages = [Page.checked(*row) for row in rows]
    for page in pages:
        entry_store.hash.load(page.nodes, page.leaves)
    entry_store.store.worknodes.restore(pages)
    resident = len(entry_store.store.worknodes) - len(entry_store.store.worknodes.finished)
    if resident != sum(len(page.nodes) for page in pages):
        raise ValueError("the snapshot contains two records for the same item")


def settle(entry_store: EntryStore, basis: Basis) -> None:
    """
    Rebuild the items written by entries whose status has changed since the snapshot.

    Apply the entries after the snapshot first, because a rebuild reads the whole log.
    """
    nodes: set[WorknodeId] = set()
    gained: list[int] = []
    lost: list[int] = []
    for n in _possibly_changed(entry_store, basis):
        was = basis.verdicts[n] == Verdict.COUNTS and n not in basis.parked
        # Under an adopter's authority, a different set of its operations may be valid.
        is_adopted = basis.verdicts[n] == _ADOPTED or n in entry_store.table.adopted
        if is_adopted:
            entry_store.fold.reauthorized.add(n)
        if was != entry_store.table.should_apply(n) or is_adopted:
            nodes.update(touched_by(entry_store.data_at(n)))
        if basis.required[n] != entry_store.table.required[n]:
            (gained if entry_store.table.required[n] else lost).append(n)
    nodes |= entry_store.forget(lost)
    if nodes:
        entry_store.fold.fold_again(nodes)
    for n in gained:
        entry_store.fold.learn_origins(n, entry_store.data_at(n))


def _possibly_changed(entry_store: EntryStore, basis: Basis) -> list[int]:
    """Return the numbers of the entries whose status (`Basis`) may have changed."""
    table = entry_store.table
    count = len(basis.verdicts)
    found = {n for n in basis.parked | table.parked | table.adopted if n < count}
    pairs = ((basis.verdicts, table.verdicts[:count]), (basis.required, table.required[:count]))
    for was, now in pairs:
        if was != now:
            found.update(n for n, (a, b) in enumerate(zip(was, now, strict=True)) if a != b)
    return sorted(found - {0})
