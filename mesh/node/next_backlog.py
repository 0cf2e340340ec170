"""
Reads the backlog of a pruned state before the swap, so that no claim waits for that afterwards.

The swap loads a new store from the rewrite's snapshot. That has the same items, numbers and dots as
the rewrite's own store, so the backlog of the one holds for the other.
"""

from __future__ import annotations

from collections.abc import Collection, Generator
from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, frozen
from mesh.replica.enforcement import Enforcement
from mesh.replica.pruning.rewrite import Rewrite
from mesh.replica.replica import Replica
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.decisions.approval import unmet_gates
from mesh.worknode.state.store import Store

#: Items that are read in one step: a few milliseconds.
_STEP: Final = 32


@frozen
class _EveryGate:
    """Keeps each task with an unmet gate in review, until `Enforcement` can read the new log."""

    store: Store

    def is_unapproved(self, task_id: WorknodeId) -> bool:
        return unmet_gates(self.store, task_id) is not None

    def stale(self) -> Collection[WorknodeId]:
        return ()


@define(eq=False)
class NextBacklog:
    """The backlog that one pruning leaves to its node."""

    _backlog: Backlog
    #: What has changed since the swap; None until then.
    _changed: set[WorknodeId] | None = None

    @classmethod
    def read(cls, rewrite: Rewrite) -> Generator[None, None, NextBacklog]:
        """Cost: O(unfinished items)."""
        store = rewrite.new.store
        backlog = Backlog(store, rewrite.clock().wall_ms, _EveryGate(store))
        yield from backlog.load(_STEP)
        return cls(backlog)

    def swapped(self, old: Store) -> None:
        """Follow the changes of the store that is about to succeed *old*."""
        self._changed = old.follow_successor()

    def take(self, replica: Replica) -> Backlog | None:
        """Return the backlog for *replica*; None if that was loaded for another reason."""
        store = replica.store
        if self._changed is None or not store.feeds(self._changed):
            return None
        self._backlog.move_to(store, self._changed, Enforcement(replica))
        return self._backlog
