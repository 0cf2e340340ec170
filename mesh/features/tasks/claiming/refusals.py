"""
The ready tasks that a worker cannot take, remembered so that its searches do not read them again.

A task is forgotten when it or an ancestor changes. Other causes, such as a new grant or a new
budget period, leave no such trace but usually free many tasks at once. So each search also rereads
a few tasks of each reason, in turn, and forgets the whole reason if one of them has become free.

A list of everything on which eligibility depends would need no rereading, but one omission in it
would leave a task unclaimed indefinitely.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable
from itertools import islice
from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field, frozen
from mesh.worknode.items.task_families import holding_items
from mesh.worknode.lifecycle.obstacles import WaitReason
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.state.store import Store

#: Tasks of one reason that a search rereads. A guess.
REREAD_MAX: Final = 16
#: A record that no search has used for this long is dropped. Idle jobs search every 10 s.
_UNUSED_MS: Final = 60_000
#: The reasons that are never remembered, since they end with time or when other tasks change.
_PASSING: Final = frozenset(
    {
        WaitReason.TURN,
        WaitReason.SUBTASKS,
        WaitReason.OWN_DELIVERY,
        WaitReason.RATE,
        WaitReason.CLOCK,
        WaitReason.ONCE,
    }
)


@define(eq=False)
class _Record:
    """The refused tasks of one filter. The reason None means that the filter excludes a task."""

    used_ms: int = 0
    tasks: set[WorknodeId] = field(factory=set)
    #: In the order in which they are reread.
    by_reason: defaultdict[WaitReason | None, dict[WorknodeId, None]] = field(
        factory=lambda: defaultdict(dict)
    )
    ancestors: set[WorknodeId] = field(factory=set)

    def forget(self, changed: set[WorknodeId]) -> None:
        if not self.ancestors.isdisjoint(changed):
            for known in (self.tasks, self.by_reason, self.ancestors):
                known.clear()
        for task in changed & self.tasks:
            self.tasks.remove(task)
            for group in self.by_reason.values():
                group.pop(task, None)

    def reread(self, is_refused: Callable[[WorknodeId], bool]) -> None:
        for group in self.by_reason.values():
            for task in list(islice(group, REREAD_MAX)):
                if not is_refused(task):
                    self.tasks.difference_update(group)
                    group.clear()
                    break
                group[task] = group.pop(task)


@frozen
class Refusals:
    """
    The tasks that one caller is known to be refused.

    `shared` has the refusals of all jobs with the same filter. `own` has those that depend on the
    caller's session: the tasks that are assigned to others.
    """

    store: Store
    shared: _Record
    own: _Record

    def __contains__(self, task: WorknodeId) -> bool:
        return task in self.shared.tasks or task in self.own.tasks

    @property
    def sets(self) -> tuple[set[WorknodeId], ...]:
        return self.shared.tasks, self.own.tasks

    def add(self, task: WorknodeId, reason: WaitReason | None) -> None:
        if reason not in _PASSING:
            record = self.own if reason is WaitReason.ASSIGNED else self.shared
            record.tasks.add(task)
            record.by_reason[reason][task] = None
            record.ancestors.update(ancestors_of(self.store, task))
            if reason in {WaitReason.BUDGET, WaitReason.ROOM}:
                record.ancestors.update(holding_items(self.store, task))


@define(eq=False)
class RefusalIndex:
    """The refusals of one node's workers."""

    _records: dict[Hashable, _Record] = field(factory=dict)
    _feed: ChangeFeed = field(factory=ChangeFeed)

    def refresh(self, store: Store, now_ms: int) -> None:
        """Forget what has changed. Cost: O(changed items × idle jobs)."""
        if self._feed.attach(store):
            self._records = {}
        store.tree  # noqa: B018 - reading it applies queued moves
        for key, record in list(self._records.items()):
            if record.used_ms + _UNUSED_MS < now_ms:
                del self._records[key]
            elif self._feed.changed and record.tasks:
                record.forget(self._feed.changed)
        self._feed.changed.clear()

    def of(
        self,
        store: Store,
        now_ms: int,
        keys: tuple[Hashable, Hashable],
        is_refused: Callable[[WorknodeId], bool],
    ) -> Refusals:
        """Return the current refusals for a search, given the shared key and the caller's own."""
        self.refresh(store, now_ms)
        records = [self._records.setdefault(key, _Record()) for key in keys]
        for record in records:
            record.used_ms = now_ms
            record.reread(is_refused)
        return Refusals(store, *records)
