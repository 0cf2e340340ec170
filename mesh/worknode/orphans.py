"""
Orphans: work that was put into a folder after the folder had been archived.

Its author was offline and had not seen the archiving, so the work is hidden without anyone having
meant that. The index is incremental: a query costs what has changed since the last one.
"""

from __future__ import annotations

from collections.abc import Iterator

from capability.ids import TRASH, NodeKey, WorknodeId
from crdt.cells import dot_entry
from crdt.classes import define, field
from mesh.worknode.names import ancestors_of
from mesh.worknode.store import Store


@define
class OrphanIndex:
    """
    An index of orphans: items added under a parent that had already been archived elsewhere.

    *author* is this node's key.
    """

    store: Store
    author: NodeKey
    _orphans: set[WorknodeId] = field(factory=set)
    _changed: set[WorknodeId] = field(init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        self._changed = self.store.follow_rarely()
        self._changed.update(self.store.tree.family(TRASH))

    def find(self) -> list[WorknodeId]:
        """
        Return the items added under an already archived parent, sorted by id.

        Those whose parent is itself such an item are left out.
        """
        # Reading the tree applies queued moves, which may change more items.
        tree = self.store.tree
        changed = set(self._changed)
        self._changed.clear()
        # Archiving hides the whole subtree.
        archived = {node for node in changed if tree.parent(node) == TRASH}
        for node in archived:
            changed.update(self._descendants(node))
        self._orphans = {node for node in self._orphans | changed if self._is_orphan(node)}
        return sorted(node for node in self._orphans if tree.parent(node) not in self._orphans)

    def _descendants(self, root: WorknodeId) -> Iterator[WorknodeId]:
        todo = [root]
        while todo:
            children = self.store.tree.family(todo.pop())
            yield from children
            todo += children

    def _is_orphan(self, node: WorknodeId) -> bool:
        store = self.store
        lineage = [node, *ancestors_of(store, node)]
        if len(lineage) < 3 or lineage[-1] != TRASH or not store.exists(node):
            return False
        archived_root = lineage[-2]
        archived = store.tree.effective_move_key(archived_root)
        if archived is None:
            return False
        moved = store.tree.effective_move_key(node)
        created = store.creation(node)
        if moved is not None or created is None:
            return moved is not None and moved[0] > archived[0]
        at, creation = created
        if creation.hlc > archived[0]:
            return True
        # By its timestamp it was there before, but this node had not seen it when it archived.
        record = store.worknodes.get(archived_root)
        hlc, entry = record.updated if record is not None else (0, 0)
        return archived[1] == self.author and hlc == archived[0] and dot_entry(at) > entry
