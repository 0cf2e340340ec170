"""
The movable tree: concurrent moves of subtrees, without cycles or duplicated nodes.

Moves are totally ordered by key, and the tree is the result of replaying them in that order. A move
that would put a node under itself or a descendant is skipped. It stays in the log, because a late
move with a smaller key may make it legal. To insert a move that is not the greatest, the greater
moves are undone and redone, once per batch.

Creation is not a move. A node's *birth edge* to its original parent precedes every move. Ids commit
to that parent, so birth edges are acyclic and never change. They may arrive in any order, even
after moves that they affect; those moves are then redone.

`MovableTree` is mutable. Replicas that have received the same births and moves, in any order and
any batches, have the same tree.

Source: Kleppmann, Mulligan, Gomes, Beresford: A highly-available move operation for replicated
    trees, IEEE TPDS 2021, section 3, https://martin.kleppmann.com/papers/move-op.pdf.
    `Move_Create.thy` in its artifact proves that creates may skip the log.
Differs: batches; late births (the proof needs them first, so the result is computed as if they had
    been); retraction of births and moves, whose authority a mesh may revoke.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from operator import attrgetter
from typing import Any, Final

from crdt.ancestry import Ancestry
from crdt.classes import define, field, frozen
from crdt.errors import BirthConflictError

__all__ = ["MovableTree", "Move", "MoveKey"]

# Totally ordered and unique per move, such as (stamp, author, sequence, entry id, index).
type MoveKey = tuple[Any, ...]
#: The type of node ids: `bytes`, or a `NewType` of it.


@frozen
class Move[Id: bytes]:
    """Moves *child* under *parent*. *key* orders all moves; *meta* is the place among siblings."""

    key: MoveKey
    child: Id
    parent: Id
    meta: bytes


_key: Final = attrgetter("key")
# The undo record of a skipped move. Its key and nodes are meaningless.
_SKIPPED: Final[Move[Any]] = Move((), b"", b"", b"")
#: How many parents to walk before using `Ancestry`; the measured break-even point.
_NEAR: Final = 64
#: Up to this many children are kept in a tuple. Even an empty set takes 216 bytes.
_FEW: Final = 8


@define(eq=False)
class MovableTree[Id: bytes]:
    """
    Birth edges, a log of moves sorted by key, and the resulting tree.

    Costs: O(1) for the birth of a leaf. O(depth) for a move with the greatest key, or O(log nodes)
    in a deep tree. A batch costs that much for each move from its smallest key on. Memory: O(nodes
    + moves).
    """

    _births: dict[Id, Id] = field(factory=dict, init=False)
    # The effective move of each moved child; the others are under their birth parent.
    _effective: dict[Id, Move[Id]] = field(factory=dict, init=False)
    # Has an entry, possibly empty, for every node that a birth or move ever named as parent.
    _children: dict[Id, set[Id] | tuple[Id, ...]] = field(factory=dict, init=False)
    _log: list[Move[Id]] = field(factory=list, init=False)
    # For each move in _log: the child's previous effective move, None if the child was under its
    # birth parent, or _SKIPPED if the move had no effect.
    _replaced: list[Move[Id] | None] = field(factory=list, init=False)
    # For `displaced`: each touched child's effective move at the time of the last call.
    _before: dict[Id, Move[Id] | None] = field(factory=dict, init=False)
    _ancestry: Ancestry[Id] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._ancestry = Ancestry(self.parent)

    def birth(self, child: Id, parent: Id) -> tuple[Id, ...]:
        """
        Record that *child* was created under *parent*, as if known before every move.

        Returns:
            The nodes whose position changed, ascending.

        Raises:
            BirthConflictError: *child* was created under another parent, or this forms a cycle.
        """
        return self.births(((child, parent),))

    def births(self, edges: Iterable[tuple[Id, Id]]) -> tuple[Id, ...]:
        """
        Call `birth` for every (child, parent), replaying the moves at most once.

        Returns:
            The nodes whose position changed, ascending.

        Raises:
            BirthConflictError: A child has two original parents, or they form a cycle. Nothing
                was added.
        """
        fresh: dict[Id, Id] = {}
        suspects: dict[Id, Id] = {}
        try:
            for child, parent in edges:
                self._add_birth(child, parent, fresh, suspects)
        except BirthConflictError:
            # `_add_birth` may also have added empty entries to `_children`. They can stay, because
            # they behave like missing ones.
            for child in fresh:
                del self._births[child]
            raise
        changed = {child for child in fresh if child not in self._effective}
        for child, parent in fresh.items():
            if child in changed:
                self._add_children(parent, (child,))
        changed.update(self._redo_moves_of(suspects))
        return tuple(sorted(changed))

    def restore(self, families: Iterable[tuple[Id, Sequence[Id]]]) -> None:
        """Fill an empty tree from (parent, children) pairs without duplicates or cycles."""
        assert not self._births and not self._log, "a tree is restored before anything else"
        for parent, children in families:
            self._births.update(dict.fromkeys(children, parent))
            self._add_children(parent, children)

    def _add_children(self, parent: Id, children: Sequence[Id]) -> None:
        family = self._children.get(parent, ())
        if isinstance(family, set):
            family.update(children)
        else:
            family = (*family, *children)
            self._children[parent] = family if len(family) <= _FEW else set(family)

    def _remove_child(self, parent: Id, child: Id) -> None:
        family = self._children[parent]
        if isinstance(family, set):
            family.discard(child)
        else:
            self._children[parent] = tuple(other for other in family if other != child)

    def forget(self, children: Iterable[Id]) -> tuple[Id, ...]:
        """
        Retract the births of these nodes; ignore unknown ones.

        Returns:
            The nodes whose position changed, ascending. Cost: O(nodes + affected moves).
        """
        gone = {child for child in children if child in self._births}
        # This undoes a batch of births, so the steps run in reverse order.
        suspects: dict[Id, Id] = {}
        for child in gone:
            if child in self._children:
                self._climb(self._births[child], suspects)
        changed = {child for child in gone if child not in self._effective}
        for child in gone:
            parent = self._births.pop(child)
            self._ancestry.moved(child)
            if child in changed:
                self._remove_child(parent, child)
        changed.update(self._redo_moves_of(suspects))
        return tuple(sorted(changed))

    def born_below(self, tops: Iterable[Id]) -> set[Id]:
        """
        Return the nodes *tops* and all nodes created below them, wherever they were moved.

        Cost: O(result + moved nodes).
        """
        away: dict[Id, list[Id]] = {}
        for child in self._effective:
            if (parent := self._births.get(child)) is not None:
                away.setdefault(parent, []).append(child)
        found = set(tops)
        left = list(found)
        while left:
            parent = left.pop()
            here = (c for c in self._children.get(parent, ()) if c not in self._effective)
            fresh = [child for child in (*here, *away.get(parent, ())) if child not in found]
            found.update(fresh)
            left += fresh
        return found

    def apply(self, moves: Iterable[Move[Id]]) -> tuple[Id, ...]:
        """
        Apply *moves* to the tree in key order, replaying any known moves that sort after them.

        A move whose key is already known is ignored.

        Returns:
            The nodes whose parent or position among siblings changed, ascending.
        """
        batch = {move.key: move for move in moves if not self._holds(move.key)}
        if not batch:
            return ()
        fresh = sorted(batch.values(), key=_key)
        for move in fresh:
            self._children.setdefault(move.parent, ())
        start = self._index(fresh[0].key)
        before: dict[Id, Move[Id] | None] = {}
        tail = self._undo(start, before)
        if tail:
            # Two ascending runs: the sort is a merge.
            fresh = sorted(tail + fresh, key=_key)
        self._redo(fresh, before)
        return self._settle(before)

    def retract(self, keys: Iterable[MoveKey]) -> tuple[Id, ...]:
        """
        Undo the tree moves with these keys as if never applied; unknown keys are ignored.

        Returns:
            The nodes whose parent or position among siblings changed, ascending.
        """
        gone = {key for key in keys if self._holds(key)}
        if not gone:
            return ()
        before: dict[Id, Move[Id] | None] = {}
        tail = self._undo(self._index(min(gone)), before)
        self._redo([move for move in tail if move.key not in gone], before)
        return self._settle(before)

    def parent(self, child: Id) -> Id | None:
        """Return the current parent of *child*; None for a root or an unknown node."""
        if child in self._effective:
            return self._effective[child].parent
        return self._births.get(child)

    def position(self, child: Id) -> bytes | None:
        """Return *child*'s position among its siblings, as set by its last move, or None."""
        move = self._effective.get(child)
        return None if move is None else move.meta

    def effective_move_key(self, child: Id) -> MoveKey | None:
        """Return the sort key of the move that put *child* where it is; None if it is unmoved."""
        move = self._effective.get(child)
        return None if move is None else move.key

    def took_effect(self, key: MoveKey) -> bool:
        """Whether the move with this key is known, and was not skipped to avoid a cycle."""
        return self._holds(key) and self._replaced[self._index(key)] is not _SKIPPED

    def children(self, parent: Id) -> tuple[Id, ...]:
        """
        Return the current children of *parent*, ascending by id.

        This is not their display order among siblings. The tree stores that only for moved nodes,
        because it is part of a move; the caller keeps the order given at creation.
        """
        return tuple(sorted(self._children.get(parent, ())))

    def family(self, parent: Id) -> AbstractSet[Id]:
        """Return an unordered view of *parent*'s children. Do not keep or modify it."""
        family = self._children.get(parent, ())
        return family if isinstance(family, set) else frozenset(family)

    def is_ancestor(self, ancestor: Id, node: Id) -> bool:
        """Whether *ancestor* is a proper ancestor of *node*. Cost: O(depth)."""
        above = self.parent(node)
        return above is not None and self._reaches(above, ancestor)

    def displaced(self) -> set[Id]:
        """Return the nodes that were moved, or had a move undone, since the previous call."""
        before, self._before = self._before, {}
        now = self.effective_move_key
        return {child for child, old in before.items() if now(child) != (old and old.key)}

    @property
    def move_count(self) -> int:
        """How many moves are in the log, including those skipped to avoid a cycle."""
        return len(self._log)

    def moves(self) -> Iterator[Move[Id]]:
        """Iterate over all recorded moves in order, including those skipped to avoid a cycle."""
        return iter(self._log)

    def _add_birth(
        self, child: Id, parent: Id, fresh: dict[Id, Id], suspects: dict[Id, Id]
    ) -> None:
        known = self._births.get(child)
        if known is not None:
            if known != parent:
                raise BirthConflictError(
                    f"tree node {child.hex()} was created under {known.hex()}, not {parent.hex()}"
                )
            return
        self._children.setdefault(parent, ())
        # A node that was never named as a parent is on no path from a move's target to the root, so
        # its birth edge affects no move and cannot close a cycle.
        if child in self._children and self._climb(parent, suspects) == child:
            raise BirthConflictError(
                f"cannot create tree node {child.hex()} under its own descendant {parent.hex()}"
            )
        self._births[child] = parent
        self._ancestry.moved(child)
        fresh[child] = parent

    def _climb(self, node: Id, seen: dict[Id, Id]) -> Id:
        # Return the top of the path of birth edges from *node*. *seen* caches the top for each node
        # on the path: paths in one batch overlap, and each part is walked only once.
        way = []
        while True:
            above = seen.get(node, node)
            if above == node:
                born = self._births.get(node)
                if born is None:
                    break
                above = born
            way.append(node)
            node = above
        seen.update(dict.fromkeys(way, node))
        seen[node] = node
        return node

    def _redo_moves_of(self, suspects: dict[Id, Id]) -> tuple[Id, ...]:
        # Adding or retracting a birth edge changes the ancestors of the nodes below it, and so
        # which moves form a cycle. *suspects* holds the edge's parent and its ancestors by birth.
        # Until one of them moves, no other ancestors are gained or lost, so the replay starts at
        # the first move of a suspect.
        if not suspects:
            return ()
        for start, move in enumerate(self._log):
            if move.child in suspects:
                before: dict[Id, Move[Id] | None] = {}
                self._redo(self._undo(start, before), before)
                return self._settle(before)
        return ()

    def _index(self, key: MoveKey) -> int:
        return bisect_left(self._log, key, key=_key)

    def _holds(self, key: MoveKey) -> bool:
        log = self._log
        if not log or key > log[-1].key:
            return False
        return log[self._index(key)].key == key

    def _reaches(self, node: Id, target: Id) -> bool:
        effective = self._effective
        births = self._births
        at: Id | None = node
        for _ in range(_NEAR):
            if at == target:
                return True
            if at is None:
                return False
            move = effective.get(at)
            at = move.parent if move is not None else births.get(at)
        # Any member can create arbitrarily deep chains and move nodes to their ends, so a walk to
        # the root could take too long. `Ancestry` is fast at any depth.
        return at is not None and self._ancestry.reaches(at, target)

    def _undo(self, start: int, before: dict[Id, Move[Id] | None]) -> list[Move[Id]]:
        # Remove and return the moves from *start* on. Record in *before* the previous effective
        # move of every affected child.
        effective = self._effective
        tail = self._log[start:]
        for move, replaced in zip(reversed(tail), reversed(self._replaced[start:]), strict=True):
            if replaced is _SKIPPED:
                continue
            child = move.child
            self._ancestry.moved(child)
            if child not in before:
                before[child] = effective[child]
            if replaced is None:
                del effective[child]
            else:
                effective[child] = replaced
        del self._log[start:]
        del self._replaced[start:]
        return tail

    def _redo(self, moves: list[Move[Id]], before: dict[Id, Move[Id] | None]) -> None:
        effective = self._effective
        replaced = self._replaced
        for move in moves:
            child = move.child
            if self._reaches(move.parent, child):
                replaced.append(_SKIPPED)
                continue
            current = effective.get(child)
            if child not in before:
                before[child] = current
            replaced.append(current)
            effective[child] = move
            self._ancestry.moved(child)
        self._log += moves

    def _settle(self, before: dict[Id, Move[Id] | None]) -> tuple[Id, ...]:
        # Update the children index once per touched node instead of once per undo.
        changed = []
        for child, old in before.items():
            new = self._effective.get(child)
            if new is old:
                continue
            self._before.setdefault(child, old)
            birth = self._births.get(child)
            old_parent = birth if old is None else old.parent
            new_parent = birth if new is None else new.parent
            if old_parent != new_parent:
                if old_parent is not None:
                    self._remove_child(old_parent, child)
                if new_parent is not None:
                    self._add_children(new_parent, (child,))
            elif (None if old is None else old.meta) == (None if new is None else new.meta):
                continue
            changed.append(child)
        return tuple(sorted(changed))
