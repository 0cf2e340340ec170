"""
What items inherit, derived once for each parent.

Thousands of tasks share a parent, and so its ancestors, gates, rates, budgets and tenancy. The
store caches each parent's *line*, which is that item and its ancestors, and what `per_parent`
functions have derived from the line. A write or a move of any item on a line drops that line.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import TYPE_CHECKING, Any, Final

from capability.ids import WorknodeId
from crdt.classes import define, field
from crdt.tree import MovableTree

if TYPE_CHECKING:
    from mesh.worknode.state.store import Store

type Derive[Value] = Callable[[Store, WorknodeId], Value]

#: The items on all cached lines together: enough for ten thousand tenants.
_ITEMS_MAX: Final = 65_536


@define
class Inheritance:
    """
    The cache of one store.

    Attributes:
        lines: By parent: that item and its ancestors, up to the root, the trash or an unknown item.
        derived: For each key of `lines`: the values of `per_parent` functions, by function.
        watched: The items on any line. The store calls `forget` before it changes one.
    """

    lines: dict[WorknodeId, tuple[WorknodeId, ...]] = field(factory=dict)
    derived: dict[WorknodeId, dict[Derive[Any], Any]] = field(factory=dict)
    watched: set[WorknodeId] = field(factory=set)
    #: The items on the line of another item.
    _above: set[WorknodeId] = field(factory=set)
    _size: int = 0

    def add(self, parent: WorknodeId, tree: MovableTree[WorknodeId]) -> tuple[WorknodeId, ...]:
        """Cache the line of *parent*, and return it."""
        if self._size > _ITEMS_MAX:
            self._clear()
        line = [parent]
        while (above := tree.parent(line[-1])) is not None:
            line.append(above)
        self.lines[parent] = tuple(line)
        self.derived[parent] = {}
        self.watched.update(line)
        self._above.update(line[1:])
        self._size += len(line)
        return self.lines[parent]

    def forget(self, item: WorknodeId) -> None:
        """Drop what depends on a `watched` item. For one on the line of another, that is all."""
        if item in self._above:
            self._clear()
        else:
            self._size -= len(self.lines.pop(item))
            del self.derived[item]
            self.watched.remove(item)

    def _clear(self) -> None:
        self.lines.clear()
        self.derived.clear()
        self.watched.clear()
        self._above.clear()
        self._size = 0


def per_parent[Value](derive: Derive[Value]) -> Derive[Value]:
    """
    Cache a function of an item that has children.

    It may read only the records of that item and of its ancestors. Nobody may change its value.
    """

    @wraps(derive)
    def cached(store: Store, parent: WorknodeId) -> Value:
        # Reading the tree applies queued moves, which may drop lines.
        tree = store.tree
        inheritance = store.inheritance
        if parent not in inheritance.derived:
            inheritance.add(parent, tree)
        known = inheritance.derived[parent]
        if derive not in known:
            known[derive] = derive(store, parent)
        value: Value = known[derive]
        return value

    return cached
