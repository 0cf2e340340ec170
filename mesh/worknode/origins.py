"""Births: where each Worknode was born and under which key. Its id commits to both."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId, names_author
from capability.limits import CHAIN_DEPTH_MAX, STEPS_MAX
from crdt.classes import define, field

__all__ = ["Birth", "Births", "Stops"]

#: Steps of a birth path that are walked without remembering where it ends; honest trees are less
#: deep. And how many ends are remembered at each place, some 40 MB: two at most for every `_NEAR`
#: births of a chain, so that one of 4 million is not too deep. Guesses.
_NEAR: Final = 32
_ENDS_MAX: Final = 262_144
#: No scope of a grant that counts is born deeper: so many steps from the root for each link.
_SCOPE_DEPTH_MAX: Final = CHAIN_DEPTH_MAX * STEPS_MAX
#: What a set of stops takes of that beside its members: a dictionary, a key, a set.
_ENDS_OF_SET: Final = 4


class Birth(NamedTuple):
    """
    Where a Worknode was born and under which key; its id commits to both.

    A tuple, since a start makes one of each Worknode: a hundred thousand take 10 ms, and not 70.
    """

    parent: WorknodeId
    key_class: int
    key: bytes


@define
class Stops:
    """
    Worknodes at which walks up are to stop, more and more of them, and where long walks ended.

    One who adds to it needs no copy, and what is remembered stays, while the ends of walks to a
    set that nobody will name again would be kept for nothing.
    """

    nodes: set[WorknodeId]
    ends: dict[WorknodeId, WorknodeId] = field(factory=dict, repr=False)

    def add(self, nodes: Iterable[WorknodeId], births: Births) -> None:
        """Stop at these, too. Cost: O(these), and anew what was walked if one has been born."""
        fresh = [node for node in nodes if node not in self.nodes]
        self.nodes.update(fresh)
        # Walks went past none of which the birth is not known: they ended there.
        if any(map(births.knows, fresh)):
            self.ends.clear()

    def missing_ancestor(self, node: WorknodeId, births: Births) -> tuple[bool, WorknodeId | None]:
        """`Births.missing_ancestor`, to the stops as they are now."""
        return births.missing_ancestor(node, self.nodes, self.ends)


@define
class Births:
    """
    Where each Worknode was born: facts, since ids commit to them.

    *ahead* are births that will stand only if what is planned is done. Neither mapping may lose a
    birth as long as this is used.
    """

    root: WorknodeId
    of: Mapping[WorknodeId, Birth]
    ahead: Mapping[WorknodeId, Birth] = field(factory=dict)
    #: Ends of walks that were long, by what they were to reach: a Worknode far above.
    _ends: dict[frozenset[WorknodeId], dict[WorknodeId, WorknodeId]] = field(
        factory=dict, repr=False
    )
    _ends_count: int = 0
    #: From far below the last scope that there can be: a Worknode above that is below it, too.
    _far: dict[WorknodeId, WorknodeId] = field(factory=dict, repr=False)

    def get(self, node: WorknodeId) -> Birth | None:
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
        Walk the birth path up from *node* to one of *stop* or the root.

        Args:
            node: Where the walk begins.
            stop: Where it ends, the root or scopes of grants; hashable, unless *ends* is given.
            ends: Where walks to *stop* have ended, if the caller remembers it.

        Returns:
            (reached one of *stop*, None), or (False, the Worknode whose birth is not known, None
            when the walk ended at the root). Cost: O(depth), of what is deep once; for each other
            *stop* O(the depth of scopes).
        """
        for _ in range(_NEAR):
            if node in stop:
                return True, None
            if node == self.root:
                return False, None
            birth = self.get(node)
            if birth is None:
                return False, node
            node = birth.parent
        if ends is not None:
            return self._walk_far(node, stop, ends)
        ends = self._ends_at(stop)
        before = len(ends)
        found = self._walk_far(node, stop, ends)
        self._ends_count += len(ends) - before
        return found

    def _ends_at(self, stop: AbstractSet[WorknodeId]) -> dict[WorknodeId, WorknodeId]:
        # Anybody may sign as many grants as they like, each with scopes of its own.
        assert isinstance(stop, frozenset)
        if self._ends_count > _ENDS_MAX:
            self._ends.clear()
            self._ends_count = 0
        ends = self._ends.get(stop)
        if ends is None:
            ends = self._ends[stop] = {}
            self._ends_count += len(stop) + _ENDS_OF_SET
        return ends

    def _walk_far(
        self, node: WorknodeId, stop: AbstractSet[WorknodeId], ends: dict[WorknodeId, WorknodeId]
    ) -> tuple[bool, WorknodeId | None]:
        # Anybody may create chains as deep as they like: their ends are remembered, which is right
        # until births are forgotten: they never change, and a walk goes on from where it ended.
        path = []
        while node not in stop and node != self.root:
            above = ends.get(node) or self._far.get(node)
            if above is None:
                birth = self.get(node)
                if birth is None:
                    break
                above = birth.parent
            path.append(node)
            node = above
        self._note(path, node, ends)
        if len(path) > _SCOPE_DEPTH_MAX:
            # Anybody may sign grants with ever new scopes, and write at the end of a chain by each.
            self._note(path[:-_SCOPE_DEPTH_MAX], path[-_SCOPE_DEPTH_MAX], self._far)
        if node in stop:
            return True, None
        return False, None if node == self.root else node

    @staticmethod
    def _note(path: list[WorknodeId], end: WorknodeId, ends: dict[WorknodeId, WorknodeId]) -> None:
        # At twice the distance each time: were each step noted, a chain of which the steps are
        # more than may be remembered would be forgotten and walked at each question. Whoever
        # begins between two notes walks to the upper one, and halves the gap.
        if len(path) < _NEAR:
            return
        if len(ends) > _ENDS_MAX:
            ends.clear()
        at = 0
        while at < len(path):
            ends[path[at]] = end
            at = 2 * at + _NEAR

    def owned_by(self, node: WorknodeId, author: NodeKey) -> bool:
        """Whether the birth key of *node* names *author*."""
        birth = self.get(node)
        return birth is not None and names_author(birth.key_class, birth.key, author)
