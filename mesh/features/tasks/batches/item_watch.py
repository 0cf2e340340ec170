"""
Waiting until certain items change, without being woken by changes of other items.

One waiting call at a time compares the store's changes with all watched items, and wakes the calls
whose items have changed.
"""

from __future__ import annotations

from collections.abc import Iterable

import trio

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.node.node import Node
from mesh.worknode.resumption.task_messages import addressed_by
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.state.store import Store


@define(eq=False)
class _Watches:
    by_item: dict[WorknodeId, set[ItemWatch]] = field(factory=dict)
    turn: trio.Lock = field(factory=trio.Lock)
    _feed: ChangeFeed = field(factory=ChangeFeed)

    def distribute(self, store: Store) -> None:
        if self._feed.attach(store, rarely=True):
            self._feed.changed.update(self.by_item)
        if self._feed.changed and self.by_item:
            self._feed.changed |= addressed_by(store, self._feed.changed)
        for item in self._feed.changed:
            for watch in self.by_item.get(item, ()):
                watch.note(item)
        self._feed.changed.clear()


class ItemWatch:
    """
    Collects the changes of `items`, including messages to them, until it is closed.

    It can miss a task that is finished and evicted while no call waits. So a caller that keeps it
    between calls must also read its items again from time to time.
    """

    def __init__(self, node: Node) -> None:
        self.items: set[WorknodeId] = set()
        self._node = node
        self._all = node.services.get(_Watches)
        self._changed: set[WorknodeId] = set()
        self._sleep = trio.CancelScope()

    def add(self, items: Iterable[WorknodeId]) -> None:
        self._all.distribute(self._node.replica.store)
        for item in items:
            self.items.add(item)
            self._all.by_item.setdefault(item, set()).add(self)

    def remove(self, item: WorknodeId) -> None:
        self.items.remove(item)
        self._changed.discard(item)
        self._all.by_item[item].remove(self)
        if not self._all.by_item[item]:
            del self._all.by_item[item]

    def close(self) -> None:
        for item in list(self.items):
            self.remove(item)

    def note(self, item: WorknodeId) -> None:
        """Mark *item* as changed, so that `changes` returns it."""
        self._changed.add(item)
        self._sleep.cancel()

    def dismiss(self, item: WorknodeId) -> None:
        """Forget the changes of *item* so far, so that `changes` does not report them."""
        self._all.distribute(self._node.replica.store)
        self._changed.discard(item)

    async def changes(self, deadline_s: float) -> set[WorknodeId]:
        """Wait for a durable change, and return the changed items; none at the deadline."""
        with trio.move_on_at(deadline_s) as self._sleep:
            if not self._changed:
                async with self._all.turn:
                    while True:
                        self._all.distribute(self._node.replica.store)
                        await self._node.next_change.wait()
        await self._node.settled()
        self._all.distribute(self._node.replica.store)
        changed, self._changed = self._changed, set()
        return changed
