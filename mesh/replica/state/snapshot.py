"""
A node's own snapshot of its fold: what start-up reads instead of folding the whole log again.

It is labelled with the fold's version and with the verdicts on which it rests; where those differ
from what the ledger says now, the Worknodes concerned are folded again.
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
from mesh.replica.state.entry_store import Held
from mesh.replica.state.fold import touched_by
from mesh.worknode.origin_index import BirthPage
from mesh.worknode.pages import Page, apart
from mesh.worknode.store import Store

#: Raised when the meaning of a folded operation or of this layout changes.
FOLD_VERSION: Final = 7
_DEPTH_MAX: Final = 8
#: Beside the verdicts: it counts, and by the authority of another than its author.
_ADOPTED: Final = 1 + max(Verdict)
#: What comes of bytes that are taken for rows and are none.
DISORDER: Final = (
    CrdtError,
    DamagedRecord,
    AttributeError,
    LookupError,
    OverflowError,
    TypeError,
    ValueError,
)


def dump(held: Held, *, rules: int) -> PutSnapshot:
    """The whole fold as bytes. Cost: O(state), of which what rests is copied."""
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
    """What a snapshot rests on, by local number: verdicts, what was required, what was parked."""

    verdicts: bytes
    required: bytes
    parked: frozenset[int]


class Unreadable(Exception):
    """The bytes are in no order; what they were put into is good for nothing any more."""


def read(data: bytes, *, n: int, rules: int, is_lent: bool) -> tuple[Any, ...] | None:
    """The parts of a snapshot that covers the log up to *n*; None if it is of another version."""
    try:
        value: Any = borrowed(data, depth_max=_DEPTH_MAX) if is_lent else own(data)
        version, labelled, (verdicts, required), *parts = value
        is_whole = len(parts) == 7 and len(verdicts) == len(required) == n + 1
    except (CodecError, TypeError, ValueError):
        return None
    if version != FOLD_VERSION or labelled != rules or not is_whole:
        return None
    return (verdicts, required, *parts)


def restore_log(held: Held, parts: tuple[Any, ...]) -> bool:
    """
    Have table and ledger as they were, without the log; whether the snapshot knows enough for it.

    Raises:
        Unreadable: It says that it does, and does not.
    """
    verdicts, required, *_, found = parts
    if found is None:
        return False
    try:
        snapshot_index.restore(held, found, verdicts=verdicts, required=required, adopted=_ADOPTED)
    except (*DISORDER, AssertionError, FormError) as error:
        raise Unreadable(f"{type(error).__name__}: {error}") from error
    return True


def restore(held: Held, parts: tuple[Any, ...]) -> Basis:
    """
    Put the parts of a snapshot into an empty store.

    Returns:
        What it rests on, for `settle` once the tail is folded.

    Raises:
        Unreadable: It says that it is of this version, and is not.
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
    # Those that somebody has lent may go round in a circle, and that would be one of parents.
    above = {parent: store.parent(parent) for parent, _ in families}
    MovableTree[WorknodeId]().births(
        (node, parent) for node, parent in above.items() if parent is not None
    )


def _restore_worknodes(held: Held, rows: Any) -> None:
    pages = [Page(_worknode_ids(nodes), leaves, marks, data) for nodes, leaves, marks, data in rows]
    for page in pages:
        is_even = len(page.nodes) == len(page.marks) == len(page.leaves) / ID_BYTES
        if not is_even or {type(page.leaves), type(page.marks), type(page.data)} != {bytes}:
            raise ValueError(f"{len(page.marks)} marks of {len(page.nodes)} records")
        held.hash.find(page.nodes, page.leaves)
    held.store.worknodes.restore(pages)
    if len(held.store.worknodes) != sum(len(page.nodes) for page in pages):
        raise ValueError("a Worknode has two records")


def settle(held: Held, basis: Basis) -> None:
    """
    Fold again what rested on verdicts or parking that are different now.

    The tail must be folded before, since a Worknode is folded again from the whole log.
    """
    nodes: set[WorknodeId] = set()
    gained: list[int] = []
    lost: list[int] = []
    for n in _doubted(held, basis):
        was = basis.verdicts[n] == Verdict.COUNTS and n not in basis.parked
        # By another's authority other operations of it may count.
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


def _doubted(held: Held, basis: Basis) -> list[int]:
    """The entries of which something is or may be another now. Cost: O(1) where nothing is."""
    table, count = held.table, len(basis.verdicts)
    found = {n for n in basis.parked | table.parked | table.adopted if n < count}
    pairs = ((basis.verdicts, table.verdicts[:count]), (basis.required, table.required[:count]))
    for was, now in pairs:
        if was != now:
            found.update(n for n, (a, b) in enumerate(zip(was, now, strict=True)) if a != b)
    return sorted(found - {0})


def _worknode_ids(joined: bytes) -> tuple[WorknodeId, ...]:
    return tuple(map(WorknodeId, apart(joined, WORKNODE_BYTES)))
