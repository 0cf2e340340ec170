"""
Who is above whom in a forest whose nodes get other parents, however deep it is.

A link-cut tree: the nodes of a path stand in a splay tree, upper ones to the left, and whatever
is asked about brings its whole way up into one such tree. That costs some tens of steps in place
of the depth, but more than a short walk: so only nodes that were asked about are held, and those
above them.

Source: Sleator, Tarjan: Self-adjusting binary search trees, JACM 1985, section 6 (link-cut trees),
    https://www.cs.cmu.edu/~sleator/papers/self-adjusting.pdf.
Differs: no other node is ever made the root; edges are taken over when somebody asks.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["Ancestry"]

Id = TypeVar("Id", bound=bytes)


class _Node:
    """A node of a splay tree; at the top of one *up* is what stands above the whole path."""

    __slots__ = ("left", "right", "up")

    def __init__(self) -> None:
        self.up: _Node | None = None
        self.left: _Node | None = None
        self.right: _Node | None = None


class Ancestry(Generic[Id]):
    """What was asked about of a forest, of which *parent* gives the edges."""

    __slots__ = ("_moved", "_nodes", "_parent")

    def __init__(self, parent: Callable[[Id], Id | None]) -> None:
        self._parent = parent
        # With a node all that is above it is held.
        self._nodes: dict[Id, _Node] = {}
        self._moved: set[Id] = set()

    def moved(self, node: Id) -> None:
        """*node* may have another parent now. Cost: O(1)."""
        if node in self._nodes:
            self._moved.add(node)

    def reaches(self, node: Id, target: Id) -> bool:
        """
        Whether *target* is *node* or above it.

        Cost: O(log nodes) on average, for this and for each that has moved or is new on the way.
        """
        self._catch_up()
        low = self._hold(node)
        high = self._nodes.get(target)
        if high is None or high is low:
            return high is low
        _expose(low)
        # On the way up from the one it takes its place at the top of their tree.
        _splay(high)
        return low.up is not None

    def _catch_up(self) -> None:
        moved, self._moved = self._moved, set()
        # All are taken off first: half of the old edges and half of the new may make a circle.
        for node in moved:
            held = self._nodes[node]
            _expose(held)
            if held.left is not None:
                held.left.up = None
                held.left = None
        for node in moved:
            above = self._parent(node)
            if above is not None:
                held = self._nodes[node]
                _splay(held)
                held.up = self._hold(above)

    def _hold(self, node: Id) -> _Node:
        """The node of the splay trees, made with all that is missing above it."""
        nodes = self._nodes
        found = nodes.get(node)
        if found is not None:
            return found
        found = below = nodes[node] = _Node()
        at = self._parent(node)
        while at is not None:
            held = nodes.get(at)
            if held is not None:
                below.up = held
                break
            below.up = nodes[at] = _Node()
            below = below.up
            at = self._parent(at)
        return found


def _is_top(node: _Node) -> bool:
    up = node.up
    return up is None or (up.left is not node and up.right is not node)


def _rotate(node: _Node) -> None:
    """Let *node* and what is above it in its splay tree change places."""
    up = node.up
    assert up is not None
    top = up.up
    if top is not None:
        if top.left is up:
            top.left = node
        elif top.right is up:
            top.right = node
    if up.left is node:
        inner = up.left = node.right
        node.right = up
    else:
        inner = up.right = node.left
        node.left = up
    if inner is not None:
        inner.up = up
    up.up, node.up = node, top


def _splay(node: _Node) -> None:
    """Bring *node* to the top of its splay tree."""
    while not _is_top(node):
        up = node.up
        assert up is not None
        if not _is_top(up):
            assert up.up is not None
            is_straight = (up.up.left is up) == (up.left is node)
            _rotate(up if is_straight else node)
        _rotate(node)


def _expose(node: _Node) -> None:
    """Let one splay tree hold just the way up from *node*, which comes to its top."""
    below: _Node | None = None
    at: _Node | None = node
    while at is not None:
        _splay(at)
        # What hung below keeps its way up, and is no longer of this path.
        at.right = below
        below, at = at, at.up
    _splay(node)
