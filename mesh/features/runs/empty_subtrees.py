"""
Waiting until something changes in a subtree that has no open task.

No change outside such a subtree can give its workers a task. One waiting call at a time compares
the store's changes with all the subtrees, so a write costs the same however many workers are idle.
"""

from __future__ import annotations

import trio

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.node.node import Node
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.state.store import Store


@define(eq=False)
class EmptySubtrees:
    """The calls that wait on one node, by their subtrees."""

    _sleeps: dict[WorknodeId, set[trio.CancelScope]] = field(factory=dict)
    _turn: trio.Lock = field(factory=trio.Lock)
    _feed: ChangeFeed = field(factory=ChangeFeed)

    async def until_changed(self, node: Node, subtree: WorknodeId) -> None:
        self._wake(node.replica.store)
        with trio.CancelScope() as sleep:
            self._sleeps.setdefault(subtree, set()).add(sleep)
            try:
                async with self._turn:
                    while True:
                        self._wake(node.replica.store)
                        await node.next_change.wait()
            finally:
                self._sleeps[subtree].remove(sleep)
                if not self._sleeps[subtree]:
                    del self._sleeps[subtree]
        await node.settled()

    def _wake(self, store: Store) -> None:
        touched = set(self._sleeps) if self._feed.attach(store, rarely=True) else set()
        # Reading the tree applies its queued moves, which adds further items to the feed.
        while self._sleeps and self._feed.changed:
            item = self._feed.changed.pop()
            touched.update((item, *store.ancestors(item)))
        self._feed.changed.clear()
        for subtree in touched:
            for sleep in self._sleeps.get(subtree, ()):
                sleep.cancel()
