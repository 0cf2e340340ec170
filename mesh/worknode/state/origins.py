"""
Origins: the parent and key with which each item was created. Its id commits to both.

Grants are scoped by origin, not by the current position, so a move cannot change who may write.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId, names_author
from capability.limits import CHAIN_DEPTH_MAX, STEPS_MAX
from crdt.classes import define, field

__all__ = ["Origin", "Origins", "Stops"]

#: Steps of an origin path that are walked without caching; honest trees are shallower. Then the
#: cached path ends per cache, about 40 MB. A chain needs at most two for every `_UNCACHED_STEPS`
#: origins, so one of 4 million is not too deep. Guesses.
_UNCACHED_STEPS: Final = 32
_ENDS_MAX: Final = 262_144
#: The greatest depth of a valid grant's scope: so many steps from the root per link.
_SCOPE_DEPTH_MAX: Final = CHAIN_DEPTH_MAX * STEPS_MAX
#: The overhead of one cached set of stops, in entries: a dictionary, a key and a set.
_ENDS_OF_SET: Final = 4
#: Cached (scopes, item) pairs, since any member can issue any number of grants. A guess.
_WITHIN_MAX: Final = 65_536
_NOTHING: Final = frozenset[WorknodeId]()


class Origin(NamedTuple):
    """
    The parent and key with which an item was created, and of which its id is a hash.

    `key` is an idempotency key, or the creator's public key with a nonce; `key_class` tells which.
    It is a tuple for speed, since start-up makes one per item: 100,000 take 10 ms instead of 70.
    """

    parent: WorknodeId
    key_class: int
    key: bytes


@define
class Stops:
    """
    A growing set of subtree roots, for testing whether an item was created in any of them.

    The test walks up the item's ancestors and stops at a root; long walks are cached. Adding a root
    needs no copy and usually keeps the cache, whereas immutable sets would each leave a useless
    cache behind.
    """

    nodes: set[WorknodeId]
    ends: dict[WorknodeId, WorknodeId] = field(factory=dict, repr=False)

    def add(self, nodes: Iterable[WorknodeId], origins: Origins) -> None:
        """
        Add *nodes* to the subtree roots that are searched for among an item's ancestors.

        Cached searches are dropped if one may have passed through a new root. Cost: O(added items).
        """
        fresh = [node for node in nodes if node not in self.nodes]
        self.nodes.update(fresh)
        # No walk has passed an item of unknown origin, since it would have ended there.
        if any(map(origins.knows, fresh)):
            self.ends.clear()

    def missing_ancestor(
        self, node: WorknodeId, origins: Origins
    ) -> tuple[bool, WorknodeId | None]:
        """
        Test whether the item *node* is one of the subtree roots `nodes`, or created below one.

        Returns (True, None) if so and (False, None) if not. Returns (False, ancestor) if the answer
        is unknown because that ancestor's creation has not been replicated here yet.
        """
        return origins.missing_ancestor(node, self.nodes, self.ends)


@define
class Origins:
    """
    The origins of all items, for authorization. They cannot conflict, since ids commit to them.

    *ahead* has the origins of items that are about to be created. Neither mapping may lose an
    origin while this object is in use.
    """

    root: WorknodeId
    of: Mapping[WorknodeId, Origin]
    ahead: Mapping[WorknodeId, Origin] = field(factory=dict)
    #: The ends of long walks, by their set of stops: each is a distant ancestor.
    _ends: dict[frozenset[WorknodeId], dict[WorknodeId, WorknodeId]] = field(
        factory=dict, repr=False
    )
    _ends_count: int = 0
    #: Shortcuts from far below any possible scope: an ancestor that is still below all scopes.
    _shortcuts: dict[WorknodeId, WorknodeId] = field(factory=dict, repr=False)
    #: The items that are known to be within each tuple of scopes, and their number.
    _within: dict[tuple[WorknodeId, ...], set[WorknodeId]] = field(factory=dict, repr=False)
    _within_count: int = 0

    def is_within(self, node: WorknodeId, scopes: tuple[WorknodeId, ...]) -> bool:
        """
        Whether *node* is known to be one of *scopes*, or to have been created below one.

        Origins never change, so a yes is cached, for all grants with these scopes. Cost: O(1) if
        the item or its parent has had a yes, and otherwise that of `missing_ancestor`.
        """
        known = self._within.get(scopes, _NOTHING)
        if node in known:
            return True
        origin = self.get(node) if known else None
        is_below_known = origin is not None and origin.parent in known
        if not (is_below_known or self.missing_ancestor(node, frozenset(scopes))[0]):
            return False
        if self._within_count >= _WITHIN_MAX:
            self._within.clear()
            self._within_count = 0
        self._within.setdefault(scopes, set()).add(node)
        self._within_count += 1
        return True

    def are_within(self, nodes: tuple[WorknodeId, ...], scopes: tuple[WorknodeId, ...]) -> bool:
        """Whether `is_within` holds for all *nodes*."""
        are_known = self._within.get(scopes, _NOTHING).issuperset(nodes)
        return are_known or all(self.is_within(node, scopes) for node in nodes)

    def get(self, node: WorknodeId) -> Origin | None:
        return self.of.get(node) or self.ahead.get(node)

    def knows(self, node: WorknodeId) -> bool:
        return node in self.of or node in self.ahead

    def missing_ancestor(
        self,
        node: WorknodeId,
        stop: AbstractSet[WorknodeId],
        ends: dict[WorknodeId, WorknodeId] | None = None,
    ) -> tuple[bool, WorknodeId | None]:
        """
        Test whether the item *node* is in *stop*, or was created below an item that is.

        Args:
            node: The item whose ancestors are walked, ignoring later moves.
            stop: Subtree roots, such as a grant's scopes; hashable unless *ends* is given.
            ends: The caller's cache of earlier walks to *stop*.

        Returns:
            (True, None) if so, (False, None) if not, and (False, item) if that item's parent is not
                known yet. Cost: O(depth) once for a deep chain, then O(depth of the subtree roots)
                for each other *stop*.
        """
        for _ in range(_UNCACHED_STEPS):
            if node in stop:
                return True, None
            if node == self.root:
                return False, None
            origin = self.get(node)
            if origin is None:
                return False, node
            node = origin.parent
        if ends is not None:
            return self._walk_cached(node, stop, ends)
        ends = self._ends_at(stop)
        before = len(ends)
        result = self._walk_cached(node, stop, ends)
        self._ends_count += len(ends) - before
        return result

    def _ends_at(self, stop: AbstractSet[WorknodeId]) -> dict[WorknodeId, WorknodeId]:
        # Any member can sign any number of grants, each with its own scopes.
        assert isinstance(stop, frozenset)
        if self._ends_count > _ENDS_MAX:
            self._ends.clear()
            self._ends_count = 0
        ends = self._ends.get(stop)
        if ends is None:
            ends = self._ends[stop] = {}
            self._ends_count += len(stop) + _ENDS_OF_SET
        return ends

    def _walk_cached(
        self, node: WorknodeId, stop: AbstractSet[WorknodeId], ends: dict[WorknodeId, WorknodeId]
    ) -> tuple[bool, WorknodeId | None]:
        # Any member can create chains of any depth, so cache where walks end. That stays correct
        # until origins are forgotten: they never change, and a walk resumes where it ended.
        path = []
        while node not in stop and node != self.root:
            above = ends.get(node) or self._shortcuts.get(node)
            if above is None:
                origin = self.get(node)
                if origin is None:
                    break
                above = origin.parent
            path.append(node)
            node = above
        self._cache_walk(path, node, ends)
        if len(path) > _SCOPE_DEPTH_MAX:
            # A member can sign grants with ever new scopes, and use each at the end of a long
            # chain.
            self._cache_walk(path[:-_SCOPE_DEPTH_MAX], path[-_SCOPE_DEPTH_MAX], self._shortcuts)
        if node in stop:
            return True, None
        return False, None if node == self.root else node

    @staticmethod
    def _cache_walk(
        path: list[WorknodeId], end: WorknodeId, ends: dict[WorknodeId, WorknodeId]
    ) -> None:
        # Cache at doubling distances. If every step were cached, a chain longer than the cache
        # would be evicted and walked again for each query. A walk that starts between two cached
        # steps goes to the upper one, and halves the gap.
        if len(path) < _UNCACHED_STEPS:
            return
        if len(ends) > _ENDS_MAX:
            ends.clear()
        at = 0
        while at < len(path):
            ends[path[at]] = end
            at = 2 * at + _UNCACHED_STEPS

    def owned_by(self, node: WorknodeId, author: NodeKey) -> bool:
        """Return whether an item's id derives from *author*'s public key, making it the owner."""
        origin = self.get(node)
        return origin is not None and names_author(origin.key_class, origin.key, author)
