"""
Work that nobody sees: what came into a folder after that had been archived.

Whoever made it, or moved it there, had not heard of the archiving: he was off line. It follows the
store, so that a question costs what has changed since the last one.
"""

from __future__ import annotations

from collections.abc import Iterator

from capability.ids import TRASH, NodeKey, WorknodeId
from crdt.cells import dot_entry
from crdt.classes import define, field
from mesh.worknode.names import above
from mesh.worknode.store import Store


@define
class Astray:
    """What went astray in one store; *author* is the node's own key."""

    store: Store
    author: NodeKey
    _found: set[WorknodeId] = field(factory=set)
    _changed: set[WorknodeId] = field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        self._changed = self.store.follow()
        self._changed.update(self.store.tree.family(TRASH))

    def find(self) -> list[WorknodeId]:
        """The topmost Worknodes that went astray, in the order of their ids."""
        # Looking at the tree may still move some.
        tree = self.store.tree
        changed = set(self._changed)
        self._changed.clear()
        # What is archived hides all below it.
        archived = {node for node in changed if tree.parent(node) == TRASH}
        for node in archived:
            changed.update(self._below(node))
        self._found = {node for node in self._found | changed if self._is_astray(node)}
        return sorted(node for node in self._found if tree.parent(node) not in self._found)

    def _below(self, top: WorknodeId) -> Iterator[WorknodeId]:
        todo = [top]
        while todo:
            children = self.store.tree.family(todo.pop())
            yield from children
            todo += children

    def _is_astray(self, node: WorknodeId) -> bool:
        store = self.store
        way = [node, *above(store, node)]
        if len(way) < 3 or way[-1] != TRASH or not store.exists(node):
            return False
        top = way[-2]
        archived = store.tree.effective_move_key(top)
        if archived is None:
            return False
        moved, created = store.tree.effective_move_key(node), store.creation(node)
        if moved is not None or created is None:
            return moved is not None and moved[0] > archived[0]
        at, creation = created
        if creation.hlc > archived[0]:
            return True
        # Its clock says that it was there before; but this node, which archived, had not heard.
        record = store.worknodes.get(top)
        hlc, entry = record.updated if record is not None else (0, 0)
        return archived[1] == self.author and hlc == archived[0] and dot_entry(at) > entry
