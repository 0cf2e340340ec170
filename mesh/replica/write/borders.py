"""
The borders of the subtrees that restricted members read, and the moves that would cross them.

Keys follow the path at which an item was created. So a member would go on reading an item that is
moved out, and could not read one that is moved in. Nor would it see the pauses and gates of a new
ancestor, so the subtree and its ancestors stay in place too.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from enum import Enum
from itertools import chain
from typing import NamedTuple

from capability.bodies import CAVEAT_ISSUE_BEFORE, JOIN
from capability.data_body import parse_op
from capability.ids import TRASH, WorknodeId
from capability.ledger import Ledger
from capability.links import AuthorityEntry
from capability.ops import OP_MOVE
from capability.readers import Path, paths_of
from mesh.core.errors import Precondition
from mesh.core.writes import Move, Write
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.write.grants import label_of
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.status import standing_status
from mesh.worknode.state.origins import Origins
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import ENDED


class Crossing(Enum):
    """How a move crosses a border. The value says what that means for the subtree's reader."""

    OUT = "would go on reading it"
    IN = "could not read it there"
    AROUND = "would not see the pauses, gates and limits of its new place"


class Crossed(NamedTuple):
    """An item that lies across a border, and the parent under which it was created."""

    item: WorknodeId
    origin: WorknodeId
    crossing: Crossing


def borders(entry_store: EntryStore, wall_ms: int) -> Mapping[Path, str]:
    """Name a reader of each restricted subtree: a member, or a ticket. Cost: O(grants)."""
    ledger = entry_store.ledger
    found: dict[Path, str] = {}
    for act in ledger.links.acts.values():
        if (grant := act.confers) and grant.is_restricted and _is_open_ticket(ledger, act, wall_ms):
            found |= dict.fromkeys(paths_of(grant), f"the bearer of the ticket {act.id.hex()[:8]}")
    for member, subtrees in entry_store.readers.all(wall_ms).items():
        found |= dict.fromkeys(subtrees.values(), label_of(ledger, member) or member.hex()[:8])
    found.pop((), None)
    return found


def _is_open_ticket(ledger: Ledger, act: AuthorityEntry, wall_ms: int) -> bool:
    grant = act.grant
    if grant is None or grant.akind != JOIN or not act.counts or ledger.cuts_of(act.id):
        return False
    before_ms = grant.caveat(CAVEAT_ISSUE_BEFORE)
    has_expired = wall_ms >= grant.exp_ms or (type(before_ms) is int and wall_ms >= before_ms)
    return not has_expired and not ledger.links.issued_under(act.id)


def crossing_of(
    origins: Origins, path: Path, *, item: WorknodeId, parent: WorknodeId
) -> Crossing | None:
    """Return how *item* under *parent* crosses the border of the subtree at the end of *path*."""
    origin = origins.get(item)
    if origin is None or parent in {origin.parent, TRASH}:
        return None
    if item in path:
        return Crossing.AROUND
    was_inside = origins.is_within(item, path[-1:])
    if was_inside == origins.is_within(parent, path[-1:]):
        return None
    return Crossing.OUT if was_inside else Crossing.IN


def check_moves(
    entry_store: EntryStore, writes: Iterable[Write], origins: Origins, wall_ms: int
) -> None:
    """Raise Precondition if one of *writes* moves an item across a border."""
    store = entry_store.store
    moves = [
        write
        for write in writes
        if isinstance(write, Move) and write.parent not in {TRASH, store.parent(write.node)}
    ]
    for path, reader in borders(entry_store, wall_ms).items() if moves else ():
        for move in moves:
            crossing = crossing_of(origins, path, item=move.node, parent=move.parent)
            if crossing is None:
                continue
            raise Precondition(
                f"the item cannot be moved there, because {reader} {crossing.value}",
                hint="revoke that access first"
                if crossing is Crossing.AROUND
                else "create a new item there, and archive this one",
            )


def crossed(store: Store, path: Path) -> Iterator[Crossed]:
    """
    Yield the items that moves have left across the border of a subtree. Cost: O(moves).

    A member does not miss an item that was moved in, once that is archived or has ended.
    """
    tree = store.tree
    origins = store.authorization_origins()
    # An archived item keeps its place.
    places = {
        move.child: move.parent
        for move in tree.moves()
        if move.parent != TRASH and tree.took_effect(move.key)
    }
    for item, parent in places.items():
        crossing = crossing_of(origins, path, item=item, parent=parent)
        if crossing is not None and not (crossing is Crossing.IN and _is_over(store, item)):
            yield Crossed(item, store.origins[item].parent, crossing)


def strayed(entry_store: EntryStore) -> frozenset[WorknodeId]:
    """Return the items whose latest move leads to a parent that this node does not have."""
    found = set()
    for n, index in chain.from_iterable(entry_store.fold.waiting.values()):
        data = entry_store.data_at(n) if entry_store.table.should_apply(n) else None
        op = None if data is None else parse_op(data, index)
        if op is not None and op.code == OP_MOVE:
            applied = entry_store.store.tree.effective_move_key(op.node)
            if applied is None or applied < (entry_store.table.hlcs[n],):
                found.add(op.node)
    return frozenset(found)


def _is_over(store: Store, item: WorknodeId) -> bool:
    if store.tree.is_ancestor(TRASH, item):
        return True
    return not store.exists(item) or standing_status(history_of(store, item)) in ENDED
