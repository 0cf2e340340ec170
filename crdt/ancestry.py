"""
Ancestor queries in a forest whose nodes can move, independent of its depth.

This is a link-cut tree. The nodes of a path are kept in a splay tree, ancestors to the left, and a
query gathers a node's whole path to the root into one splay tree. That takes a few dozen steps
regardless of depth, which is more than a short walk. So only queried nodes and their ancestors are
stored.

Source: Sleator, Tarjan: Self-adjusting binary search trees, JACM 1985, section 6 (link-cut trees),
    https://www.cs.cmu.edu/~sleator/papers/self-adjusting.pdf.
Differs: there is no re-rooting, and edges are loaded lazily by queries.
"""

from __future__ import annotations

from collections.abc import Callable

__all__ = ["Ancestry"]


class _Node:
    """A splay tree node. At the tree's root, *up* is the parent of the whole path."""

    __slots__ = ("left", "right", "up")

    def __init__(self) -> None:
        self.up: _Node | None = None
        self.left: _Node | None = None
        self.right: _Node | None = None


class Ancestry[Id: bytes]:
    """
    A link-cut tree for fast ancestor queries in a forest whose nodes can move.

    Edges are loaded on demand through the function *parent*.
    """

    __slots__ = ("_moved", "_nodes", "_parent")

    def __init__(self, parent: Callable[[Id], Id | None]) -> None:
        self._parent = parent
        # If a node is stored, so are all its ancestors.
        self._nodes: dict[Id, _Node] = {}
        self._moved: set[Id] = set()

    def moved(self, node: Id) -> None:
        """Record that the parent of *node* may have changed. Cost: O(1)."""
        if node in self._nodes:
            self._moved.add(node)

    def reaches(self, node: Id, target: Id) -> bool:
        """
        Whether *target* is *node* or one of its ancestors.

        Cost: amortized O(log nodes), for the query and for each moved or new node on the path.
        """
        self._catch_up()
        low = self._load(node)
        high = self._nodes.get(target)
        if high is None or high is low:
            return high is low
        _expose(low)
        # *low* is now the root of a splay tree that holds exactly its path. If *high* is on that
        # path, splaying makes *high* the root, and *low* gets a parent.
        _splay(high)
        return low.up is not None

    def _catch_up(self) -> None:
        moved, self._moved = self._moved, set()
        # Cut all old edges first: a mix of old and new edges could form a cycle.
        for node in moved:
            stored = self._nodes[node]
            _expose(stored)
            if stored.left is not None:
                stored.left.up = None
                stored.left = None
        for node in moved:
            above = self._parent(node)
            if above is not None:
                stored = self._nodes[node]
                _splay(stored)
                stored.up = self._load(above)

    def _load(self, node: Id) -> _Node:
        """Return the splay node of *node*, creating it and any missing ancestors."""
        nodes = self._nodes
        loaded = nodes.get(node)
        if loaded is not None:
            return loaded
        loaded = below = nodes[node] = _Node()
        current = self._parent(node)
        while current is not None:
            stored = nodes.get(current)
            if stored is not None:
                below.up = stored
                break
            below.up = nodes[current] = _Node()
            below = below.up
            current = self._parent(current)
        return loaded


def _is_top(node: _Node) -> bool:
    up = node.up
    return up is None or (up.left is not node and up.right is not node)


def _rotate(node: _Node) -> None:
    """Rotate *node* above its parent in the splay tree."""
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
    up.up = node
    node.up = top


def _splay(node: _Node) -> None:
    """Move *node* to the root of its splay tree."""
    while not _is_top(node):
        up = node.up
        assert up is not None
        if not _is_top(up):
            assert up.up is not None
            is_straight = (up.up.left is up) == (up.left is node)
            _rotate(up if is_straight else node)
        _rotate(node)


def _expose(node: _Node) -> None:
    """Make the path from *node* to the root one splay tree, rooted at *node*."""
    below: _Node | None = None
    current: _Node | None = node
    while current is not None:
        _splay(current)
        # The detached part keeps its parent pointer but leaves this path.
        current.right = below
        below, current = current, current.up
    _splay(node)
