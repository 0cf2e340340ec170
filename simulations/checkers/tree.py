"""
The tree has no cycle, and every item has exactly one position.

After a step with moves, a sample of the moved items is followed up to the root or the trash. At
rest the whole tree is checked: each parent's children are exactly the items that name it, in the
right order. Both times, the cached ancestors and inherited rules are compared with fresh ones.
At rest, so are the rows of routine items.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define

from capability.ids import TRASH, WorknodeId
from capability.ops import OP_MOVE
from mesh.core.records import PutEntry, Record
from mesh.worknode.lifecycle.gates import gates_over
from simulations.checkers.caches import stale_inheritance, wrongly_routine
from simulations.checkers.checker import Checker

if TYPE_CHECKING:
    from mesh.worknode.state.store import Store
    from simulations.host import Host

#: One in this many moves is checked immediately, which forces the store's deferred redo.
SAMPLE_ONE_IN: Final = 7


@define(eq=False)
class Tree(Checker):
    """Checks that each host's item tree has no cycles, and lists every item once and in order."""

    NAME: ClassVar[str] = "tree"

    _moves: int = 0

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        if not host.is_honest or not host.is_up:
            return
        operations = self.world.decoder.operations
        for record in records:
            if type(record) is PutEntry:
                for op in operations(record.entry):
                    if op is not None and op.code == OP_MOVE:
                        self._moves += 1
                        if self._moves % SAMPLE_ONE_IN == 0:
                            self._follow(host, op.node, {})
                            self._check_cache(host, op.node)

    def quiesced(self) -> None:
        for host in self.world.honest:
            store = host.running.replica.store
            done: dict[WorknodeId, None] = {}
            for node in store.origins:
                self._follow(host, node, done)
                self.checks += 1
                parent = store.tree.parent(node)
                assert parent is not None, "an existing item has no parent"
                if node not in store.tree.family(parent):
                    self.fail(host, f"item {node.hex()[:8]} is not listed under its parent")
            parents = {store.tree.parent(node) for node in store.origins}
            children = sum(
                len(store.tree.family(parent_id)) for parent_id in parents if parent_id is not None
            )
            self.checks += 1
            if children != len(store.origins):
                self.fail(
                    host, f"the tree has {len(store.origins)} items, but lists {children} children"
                )
            self._check_cache(host, store.root)
            wrong = next(wrongly_routine(store), "")
            self.require(host, wrong, that=not wrong)
            for parent_id in parents:
                # The store caches the order from the last read, such as by `ReadYourWrites`.
                sort_keys = (
                    [_sort_key(store, node) for node in store.siblings(parent_id)]
                    if parent_id
                    else []
                )
                self.checks += 1
                if sort_keys != sorted(sort_keys):
                    self.fail(host, "the children of an item are not sorted by position")

    def _check_cache(self, host: Host, node: WorknodeId) -> None:
        """Check what the store has cached. Then let it cache what *node* inherits."""
        store = host.running.replica.store
        stale = next(stale_inheritance(store), "")
        self.require(host, stale, that=not stale)
        gates_over(store, node)

    def _follow(self, host: Host, node: WorknodeId, done: dict[WorknodeId, None]) -> None:
        """
        Check for a cycle by walking up an item's ancestors.

        The walk ends at the root, the trash, an item in *done*, or an item that is not yet known.
        """
        self.checks += 1
        store = host.running.replica.store
        path: dict[WorknodeId, None] = {}
        at: WorknodeId | None = node
        while at is not None and at not in done and at not in (store.root, TRASH):
            if at in path:
                self.fail(host, f"item {node.hex()[:8]} is its own ancestor")
            path[at] = None
            at = store.tree.parent(at)
        done.update(path)


def _sort_key(store: Store, node: WorknodeId) -> tuple[bytes, int]:
    """Return an item's sort key among its siblings: position, then creation time."""
    creation = store.creation(node)
    return store.position(node), creation[1].hlc if creation is not None else 0
