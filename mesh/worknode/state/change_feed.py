"""
How a cache learns which items to read again, although the node may replace its store.

A pruning, for example, gives the replica a new store, which knows nothing of the old store's
followers. A cache that outlives a store therefore begins each refresh like this:

    if feed.attach(store):
        ...  # Forget what was cached.
    for item in feed.changed:
        ...
"""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.worknode.state.store import Store


class ChangeFeed:
    """
    The changed items of whichever store was attached last.

    Attributes:
        changed: The store adds each item that changes; the cache removes those that it has read.
    """

    def __init__(self, *, outlasts_prunings: bool = False) -> None:
        """With *outlasts_prunings*, a pruned store is not new. The cache may then hold only ids."""
        self._outlasts_prunings = outlasts_prunings
        self.changed: set[WorknodeId] = set()

    def attach(self, store: Store, *, rarely: bool = False) -> bool:
        """
        Follow *store*. Return True if the store is new to this feed; `changed` is then empty.

        Pass *rarely* if the cache may not look for a long time; see `Store.follow_rarely`.
        """
        if store.feeds(self.changed):
            return False
        if self._outlasts_prunings:
            self.changed = store.follow_across_prunings()
        else:
            self.changed = store.follow_rarely() if rarely else store.follow()
        return True

    def take_notable(self, store: Store, *prefixes: str) -> list[WorknodeId]:
        """
        Remove the changed items, and return those that are not routine, sorted.

        For a new store, the items of `Store.unfinished_with` these *prefixes* count as changed.
        """
        if self.attach(store):
            self.changed.update(store.unfinished_with(*prefixes))
        changed = sorted(store.notable(self.changed))
        self.changed.clear()
        return changed
