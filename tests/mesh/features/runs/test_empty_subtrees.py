"""The wait for a change in a subtree without open tasks."""

from types import SimpleNamespace

import trio
import trio.testing

from capability.ids import WorknodeId
from mesh.features.runs.empty_subtrees import EmptySubtrees

SWARM, EDITED, MOVED = (WorknodeId(bytes([number]) * 16) for number in (1, 2, 3))


class StoreWithQueuedMove:
    """Like a store, it applies a queued move, and so reports a change, when its tree is read."""

    def __init__(self):
        self.changed = set()
        self.has_queued_move = False

    def feeds(self, changed):
        return changed is self.changed

    def follow_rarely(self):
        return self.changed

    def parent(self, item):
        if self.has_queued_move:
            self.has_queued_move = False
            self.changed.add(MOVED)
        return SWARM if item == MOVED else None

    def ancestors(self, item):
        parent = self.parent(item)
        return () if parent is None else (parent,)


async def test_a_move_that_is_applied_during_the_look_wakes_its_subtree():
    store = StoreWithQueuedMove()
    node = SimpleNamespace(
        replica=SimpleNamespace(store=store),
        next_change=trio.Event(),
        settled=trio.lowlevel.checkpoint,
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(EmptySubtrees().until_changed, node, SWARM)
        await trio.testing.wait_all_tasks_blocked()
        assert nursery.child_tasks

        store.changed.add(EDITED)
        store.has_queued_move = True
        change = node.next_change
        node.next_change = trio.Event()
        change.set()
        await trio.testing.wait_all_tasks_blocked()
        assert not nursery.child_tasks
