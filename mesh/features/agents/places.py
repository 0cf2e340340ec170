"""
Who has APPROVE at the place to which moves have brought a task.

A grant follows the path at which an item was created, and replicas check only that. But handlers
choose their tasks by where they are now. So a grant reaches a *place* only if one of its subtrees
contains that place now.

If the granted subtree itself is moved into another project, its approvers must not gain APPROVE
there. Such a move therefore ends the grant's reach, unless the mover had APPROVE at the new parent,
or a member with APPROVE there has issued the grant after the move.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from operator import attrgetter

from capability.authority import Authority
from capability.bodies import MEMBER, SESSION
from capability.ids import TRASH, WorknodeId
from capability.ledger import Ledger
from capability.permissions import APPROVE
from crdt.classes import define, field
from crdt.hlc import milliseconds
from crdt.tree import Move, MoveKey
from mesh.replica.replica import Replica
from mesh.replica.write.grants import session_of
from mesh.replica.write.session_grants import restricting
from mesh.worknode.state.store import Store


@define
class Place:
    """Where an item is, or was. An archived item keeps its place."""

    _ledger: Ledger
    #: The item and its ancestors, each with its distance from the root.
    depths: dict[WorknodeId, int] = field(factory=dict)
    #: Whether any of them has another parent than the one under which it was created.
    is_moved: bool = False
    #: The move that has brought the item here.
    last_move: Move[WorknodeId] | None = None
    #: The moves on its path whose movers lacked APPROVE at the new parent.
    _unapproved: list[Move[WorknodeId]] = field(factory=list)

    @classmethod
    def of(cls, replica: Replica, item: WorknodeId, *, before: MoveKey | None = None) -> Place:
        """Return the place now, or *before* a move. Cost: O(depth + the moves on the path)."""
        store = replica.store
        origins = store.authorization_origins()
        place = cls(replica.entry_store.ledger)
        for depth, (node, move) in enumerate(_path(store, item, before)):
            place.depths[node] = depth
            if move is None:
                continue
            if place.last_move is None or move.key > place.last_move.key:
                place.last_move = move
            origin = origins.get(node)
            if origin is None or origin.parent != move.parent:
                place.is_moved = True
            # A move back, or upwards, gives the item no ancestor that it was not created below.
            is_homeward = origins.missing_ancestor(node, frozenset({move.parent}))[0]
            if not is_homeward and not place.is_approved_move(replica, move):
                place._unapproved.append(move)
        return place

    def is_reached_by(self, grants: Iterable[Authority]) -> bool:
        """Whether one of *grants* gives APPROVE here."""
        return any(self._reaches(grant, len(self.depths) - 1) for grant in grants)

    def is_approved_move(self, replica: Replica, move: Move[WorknodeId]) -> bool:
        """Whether the author of a move on this path had APPROVE at the new parent."""
        entry_id = move.key[3]
        # The entry that this node is still writing has no id yet.
        group = replica.writer.group
        entry = group.facts.n if group and not entry_id else replica.table.number[entry_id]
        parent_depth = self.depths[move.child] - 1
        return any(self._reaches(grant, parent_depth) for grant in grants_held(replica, entry))

    def _reaches(self, grant: Authority, depth: int) -> bool:
        """Whether *grant* gives APPROVE on the item of this path that has this *depth*."""
        on_path = [self.depths[scope] for scope in grant.scopes if scope in self.depths]
        if not grant.perms & APPROVE or not on_path or min(on_path) > depth:
            return False
        top = min(on_path)
        moved_hlcs = [move.key[0] for move in self._unapproved if self.depths[move.child] <= top]
        if not moved_hlcs:
            return True
        is_newer = self._ledger.links.acts[grant.leaf].header.hlc > max(moved_hlcs)
        return is_newer and grant.parent is not None and self._reaches(grant.parent, top)


def approval_counts(replica: Replica, task: WorknodeId, entry: int) -> bool:
    """
    Whether the approval in the log entry numbered *entry* counts where *task* is.

    It does if its author had APPROVE there. It also does if it counted before the task's last move,
    and the mover had APPROVE at the new place. Timestamps order an approval and a move that are
    concurrent. A completed task is judged by its place at that time.
    """
    result = replica.store.task_state(task).result
    place = Place.of(replica, task, before=None if result is None else (result.hlc,))
    while place.is_moved and not place.is_reached_by(grants_held(replica, entry)):
        move = place.last_move
        assert move is not None
        if move.key[0] < replica.table.hlcs[entry] or not place.is_approved_move(replica, move):
            return False
        place = Place.of(replica, task, before=move.key)
    return True


def grants_held(replica: Replica, entry: int) -> Sequence[Authority]:
    """Return the grants that the author of the log entry numbered *entry* could have used then."""
    ledger = replica.entry_store.ledger
    table = replica.table
    author = table.authors[entry]
    hlc = table.hlcs[entry]
    earlier = [it for it in ledger.grants_held(author) if it.counts and it.header.hlc < hlc]
    used = ledger.authority(table.leaves[entry], author)
    held = []
    if used is not None and used.grant is not None and used.akind == SESSION:
        session = session_of(used.grant)
        of_session = [it for it in earlier if it.grant and session_of(it.grant) == session]
        held = [it.confers for it in restricting(of_session) if it.confers is not None]
    if not held:
        if (root := ledger.authority(b"", author)) is not None:
            return [root]
        held = [it.confers for it in earlier if it.confers and it.confers.akind == MEMBER]
    return [
        grant
        for grant in held
        if grant.nbf_ms <= milliseconds(hlc) < grant.exp_ms
        and not ledger.is_cut_off(grant, table.seqs[entry])
    ]


def _path(
    store: Store, item: WorknodeId, before: MoveKey | None
) -> list[tuple[WorknodeId, Move[WorknodeId] | None]]:
    """Return the items from the root down to *item*, each with the move to its parent, if any."""
    path: dict[WorknodeId, Move[WorknodeId] | None] = {}
    node: WorknodeId | None = item
    # Ignoring the archive can close a cycle before the root is reached.
    while node is not None and node != store.root and node not in path:
        origin = store.origins.get(node)
        parent = None if origin is None else origin.parent
        path[node] = None
        for move in _moves(store, node):
            if move.parent != parent and (before is None or move.key < before):
                path[node] = move
                parent = move.parent
        node = parent
    return [(store.root, None), *reversed(path.items())]


def _moves(store: Store, item: WorknodeId) -> list[Move[WorknodeId]]:
    """Return the moves of an item that took effect, the oldest first, without its archivings."""
    record = store.worknodes.get(item)
    moves = sorted(record.moves.values(), key=attrgetter("key")) if record else []
    return [move for move in moves if move.parent != TRASH and store.tree.took_effect(move.key)]
