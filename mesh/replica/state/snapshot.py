"""
Snapshots of the materialized state, which start-up reads instead of replaying the log.

A snapshot records the fold's version and the verdicts that it depends on. Where those differ from
the ledger's current verdicts, the affected Worknodes are rebuilt.
"""

from __future__ import annotations

from itertools import starmap
from typing import Any, Final

from capability.errors import FormError
from capability.ids import ID_BYTES, WORKNODE_BYTES, WorknodeId
from capability.verdict import Verdict
from crdt.classes import frozen
from crdt.codec import borrowed, encode_own, own
from crdt.errors import CodecError, CrdtError
from crdt.tree import MovableTree, Move
from mesh.core.errors import DamagedRecord
from mesh.core.records import PutSnapshot
from mesh.replica.state import snapshot_index
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.fold import touched_by
from mesh.worknode.origin_index import BirthPage
from mesh.worknode.pages import Page, apart
from mesh.worknode.store import Store

#: Increment this when the meaning of an operation or the snapshot format changes.
FOLD_VERSION: Final = 7
_DEPTH_MAX: Final = 8
#: An extra verdict value: valid under an authority other than the author's.
_ADOPTED: Final = 1 + max(Verdict)
#: The exceptions that decoding malformed rows can raise.
DISORDER: Final = (
    CrdtError,
    DamagedRecord,
    AttributeError,
    LookupError,
    OverflowError,
    TypeError,
    ValueError,
)


def dump(held: EntryStore, *, rules: int) -> PutSnapshot:
    """Encode the whole state. Cost: O(state); records that are still packed are only copied."""
    store = held.store
    held.hash.update(store)
    births = tuple((b"".join(page.nodes), page.parents, page.data) for page in store.births.pages())
    worknodes = tuple(
        (b"".join(page.nodes), page.leaves, page.marks, page.data)
        for page in store.worknodes.pages(held.hash.leaves)
    )
    waiting = tuple((node, tuple(ops)) for node, ops in sorted(held.fold.waiting.items()))
    verdicts = bytearray(held.table.verdicts)
    for n in held.table.adopted:
        verdicts[n] = _ADOPTED
    parked = tuple(sorted(held.table.parked))
    labels = (FOLD_VERSION, rules, (bytes(verdicts), bytes(held.table.required)), parked)
    held.claims.look()
    rows = (births, worknodes, waiting, tuple(sorted(held.claims.open)))
    table, pages = snapshot_index.dump(held)
    moves = tuple((move.key, move.child, move.parent, move.meta) for move in store.tree.moves())
    data = encode_own((*labels, *rows, moves, table))
    return PutSnapshot(held.table.last, data, pages)


@frozen
class Basis:
    """What a snapshot depends on, by local number: verdicts, required and parked entries."""

    verdicts: bytes
    required: bytes
    parked: frozenset[int]


class Unreadable(Exception):
    """The snapshot is malformed. Any state partly restored from it must be discarded."""


def read(data: bytes, *, n: int, rules: int, is_lent: bool) -> tuple[Any, ...] | None:
    """Decode the parts of a snapshot covering the log up to *n*; None for another version."""
    try:
        value: Any = borrowed(data, depth_max=_DEPTH_MAX) if is_lent else own(data)
        version, labelled, (verdicts, required), *parts = value
        is_whole = len(parts) == 7 and len(verdicts) == len(required) == n + 1
    except (CodecError, TypeError, ValueError):
        return None
    if version != FOLD_VERSION or labelled != rules or not is_whole:
        return None
    return (verdicts, required, *parts)


def restore_log(held: EntryStore, parts: tuple[Any, ...]) -> bool:
    """
    Restore the table and ledger without the log. Return whether the snapshot allows that.

    Raises:
        Unreadable: The snapshot has an index, but it is malformed.
    """
    verdicts, required, *_, found = parts
    if found is None:
        return False
    try:
        snapshot_index.restore(held, found, verdicts=verdicts, required=required, adopted=_ADOPTED)
    except (*DISORDER, AssertionError, FormError) as error:
        raise Unreadable(f"{type(error).__name__}: {error}") from error
    return True


def restore(held: EntryStore, parts: tuple[Any, ...]) -> Basis:
    """
    Restore the parts of a snapshot into an empty store.

    Returns:
        What the snapshot depends on, for `settle` once the later entries are applied.

    Raises:
        Unreadable: The snapshot has this version but is malformed.
    """
    try:
        verdicts, required, parked, births, worknodes, waiting, claimed, moves, _ = parts
        _restore_births(held.store, births)
        _restore_worknodes(held, worknodes)
        held.store.tree.apply(starmap(Move, moves))
        for node, ops in waiting:
            held.fold.waiting[node] = dict.fromkeys(ops)
        held.claims.found(claimed)
        return Basis(bytes(verdicts), bytes(required), frozenset(parked))
    except DISORDER as error:
        raise Unreadable(f"{type(error).__name__}: {error}") from error


def _restore_births(store: Store, rows: Any) -> None:
    pages = [BirthPage(_worknode_ids(nodes), *rest) for nodes, *rest in rows]
    store.births.restore(pages)
    families = [family for page in pages for family in page.families()]
    store.tree.restore(families)
    # A snapshot from a peer could contain a cycle of parents.
    above = {parent: store.parent(parent) for parent, _ in families}
    MovableTree[WorknodeId]().births(
        (node, parent) for node, parent in above.items() if parent is not None
    )


def _restore_worknodes(held: EntryStore, rows: Any) -> None:
    pages = [Page(_worknode_ids(nodes), leaves, marks, data) for nodes, leaves, marks, data in rows]
    for page in pages:
        is_even = len(page.nodes) == len(page.marks) == len(page.leaves) / ID_BYTES
        if not is_even or {type(page.leaves), type(page.marks), type(page.data)} != {bytes}:
            raise ValueError(f"{len(page.marks)} marks of {len(page.nodes)} records")
        held.hash.find(page.nodes, page.leaves)
    held.store.worknodes.restore(pages)
    if len(held.store.worknodes) != sum(len(page.nodes) for page in pages):
        raise ValueError("a Worknode has two records")


def settle(held: EntryStore, basis: Basis) -> None:
    """
    Rebuild whatever depended on verdicts or parking that have since changed.

    Apply the entries after the snapshot first, because a rebuild reads the whole log.
    """
    nodes: set[WorknodeId] = set()
    gained: list[int] = []
    lost: list[int] = []
    for n in _doubted(held, basis):
        was = basis.verdicts[n] == Verdict.COUNTS and n not in basis.parked
        # Under an adopter's authority, a different set of its operations may be valid.
        is_adopted = basis.verdicts[n] == _ADOPTED or n in held.table.adopted
        if was != held.table.counts(n) or is_adopted:
            nodes.update(touched_by(held.data_at(n)))
        if basis.required[n] != held.table.required[n]:
            (gained if held.table.required[n] else lost).append(n)
    nodes |= held.forget(lost)
    if nodes:
        held.fold.fold_again(nodes)
    for n in gained:
        held.fold.learn_births(held.data_at(n))


def _doubted(held: EntryStore, basis: Basis) -> list[int]:
    """Return the entries whose status may have changed. Cost: O(1) if there are none."""
    table, count = held.table, len(basis.verdicts)
    found = {n for n in basis.parked | table.parked | table.adopted if n < count}
    pairs = ((basis.verdicts, table.verdicts[:count]), (basis.required, table.required[:count]))
    for was, now in pairs:
        if was != now:
            found.update(n for n, (a, b) in enumerate(zip(was, now, strict=True)) if a != b)
    return sorted(found - {0})


def _worknode_ids(joined: bytes) -> tuple[WorknodeId, ...]:
    return tuple(map(WorknodeId, apart(joined, WORKNODE_BYTES)))
