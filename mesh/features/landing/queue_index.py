"""
The deliveries that wait to land, kept in order as they change, so that no read visits them all.

Only what follows from a task and its ancestors is indexed. Whatever depends on time, on the caller
or on other tasks is decided when a delivery is read.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from heapq import merge
from typing import NamedTuple

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.features.agents.claim_views import current_delivery
from mesh.node.node import Node
from mesh.replica.replica import Replica
from mesh.worknode.decisions.stops import LANDING
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.state.change_feed import ChangeFeed
lazy from mesh.features.landing.pull_requests import is_proposed, record_of
lazy from mesh.features.landing.records import WAITING, mapping_at, target_of

#: A delivery's priority, its timestamp and its task.
Rank = tuple[int, int, WorknodeId]


class Lane(NamedTuple):
    """
    Deliveries that the same landers take.

    Attributes:
        is_marked: They land by pull requests.
        is_settled: Each is in a pull request that is not stacked, so a writer has no turn at it.
    """

    branch: str
    via: str | None
    repository: str | None
    is_marked: bool
    is_settled: bool


def lane_of(replica: Replica, task: WorknodeId) -> Lane | None:
    """Return None unless the task has a delivery with a target."""
    target = target_of(replica, task)
    delivery = current_delivery(replica, task)
    if target is None or delivery is None:
        return None
    record = record_of(replica, task)
    is_single = record is not None and not record["is_stacked"]
    return Lane(
        target["branch"],
        target["via"],
        target["repository"],
        # A delivery that an early release has stored after feedback lacks the mark.
        is_marked=target["pull_request"] or record is not None,
        is_settled=is_single and is_proposed(replica, task, delivery),
    )


class _Entry(NamedTuple):
    #: None if it is archived, or is no valid delivery.
    lane: Lane | None
    rank: Rank
    #: Its ancestors and its open prerequisites.
    related: tuple[WorknodeId, ...]
    #: When it entered the queue; None if it has a claim, an obstacle, a pause or a pull request.
    plain_hlc: int | None


@define(eq=False)
class QueueIndex:
    """
    One node's index of the tasks in the stage `landing`.

    Attributes:
        changes: Counts, by branch, the changes that may concern its landers. The key None counts
            those that may concern any.
    """

    changes: Counter[str | None] = field(factory=Counter)
    _node: Node = field(init=False)
    _feed: ChangeFeed = field(factory=ChangeFeed)
    _entries: dict[WorknodeId, _Entry] = field(factory=dict)
    _lanes: dict[Lane, list[Rank]] = field(factory=dict)
    _claimed: set[WorknodeId] = field(factory=set)
    _suspended: set[WorknodeId] = field(factory=set)
    #: How many entries each item is related to, and what it passed on to them when they were read.
    _related: Counter[WorknodeId] = field(factory=Counter)
    _passed_on: dict[WorknodeId, object] = field(factory=dict)

    @staticmethod
    def of(node: Node) -> QueueIndex:
        """Return the node's index, up to date. Cost: O(items changed since the last call)."""
        index = node.services.get(QueueIndex)
        index.refresh(node)
        return index

    def ranked(self, accepts: Callable[[Lane], bool]) -> Iterator[WorknodeId]:
        """Yield the deliveries that may land, by priority and age. Do not await meanwhile."""
        ranks = merge(*(order for lane, order in self._lanes.items() if accepts(lane)))
        return self._waiting(task for _, _, task in ranks)

    def claimed(self, accepts: Callable[[Lane], bool] = bool) -> list[WorknodeId]:
        """Return the deliveries that have a claim, even an expired one, suspended or not."""
        tasks = self._waiting(sorted(self._claimed))
        return [task for task in tasks if (lane := self._entries[task].lane) and accepts(lane)]

    def suspended(self) -> list[WorknodeId]:
        """Return the deliveries that are paused, or below an item that is paused or cancelled."""
        return list(self._waiting(sorted(self._suspended)))

    def alike(self) -> tuple[list[WorknodeId], list[list[WorknodeId]]]:
        """
        Group the waiting deliveries, so that a report can explain each group's wait once.

        Return first those that need an explanation of their own, because they have a claim, an
        obstacle, a pause or a pull request. Then return the others, grouped by lane and parent.
        Each group has the oldest first. No record is read.
        """
        own = []
        groups = defaultdict[object, list[tuple[int, WorknodeId]]](list)
        for task in self._waiting(self._entries):
            lane, _, related, plain_hlc = self._entries[task]
            if plain_hlc is not None:
                groups[lane, related[0]].append((plain_hlc, task))
            elif lane is not None:
                own.append(task)
        return own, [[task for _, task in sorted(group)] for group in groups.values()]

    def _waiting(self, tasks: Iterable[WorknodeId]) -> Iterator[WorknodeId]:
        for task in tasks:
            if self._is_parked(task):
                yield task
            else:
                # It has ended and was evicted since the last refresh, which hides the change.
                self._feed.changed.add(task)

    def _is_parked(self, task: WorknodeId) -> bool:
        row = self._node.tasks.indexed_row(task)
        return row is not None and row.parked is Stage.LANDING

    def refresh(self, node: Node) -> None:
        self._node, store = node, node.replica.store
        node.tasks.refresh()
        if self._feed.attach(store, rarely=True):
            self._feed.changed.update(self._entries, store.unfinished())
            self.changes[None] += 1
        if not self._feed.changed:
            return
        changed = set(self._feed.changed)
        self._feed.changed.clear()
        if not self._related.keys().isdisjoint(changed):
            self.changes[None] += 1
            above = changed & self._passed_on.keys()
            if any(self._passed_on[item] != self._passes_on(item) for item in above):
                self._passed_on.clear()
                changed.update(self._entries)
        try:
            for task in changed:
                self._remove(task)
                if self._is_parked(task):
                    self._add(task)
        except BaseException:
            self._feed.changed |= changed
            raise

    def _passes_on(self, item: WorknodeId) -> object:
        backlog = self._node.tasks
        row = backlog.row(item)
        return backlog.links.parent(item), row and (row.stops, row.needs)

    def _add(self, task: WorknodeId) -> None:
        node = self._node
        backlog = self._node.tasks
        replica = node.replica
        delivery = current_delivery(node.replica, task)
        rank = backlog.priority(task), delivery.hlc if delivery else 0, task
        above = tuple(ancestors_of(replica.store, task))
        related = (*above, *backlog.links.prerequisites(task))
        is_in_tree = backlog.stage(task, node.now().wall_ms) is Stage.LANDING
        if (lane := lane_of(replica, task) if is_in_tree else None) is not None:
            self.changes[lane.branch] += 1
            if backlog.current_claim(task) is not None:
                self._claimed.add(task)
            if backlog.barrier(task, LANDING) is not None:
                self._suspended.add(task)
            else:
                insort(self._lanes.setdefault(lane, []), rank)
        is_plain = not (
            lane is None
            or lane.is_marked
            or task in self._claimed
            or task in self._suspended
            or mapping_at(replica, task, WAITING)
        )
        plain_hlc = delivery.judged_hlc if delivery and is_plain else None
        self._entries[task] = _Entry(lane, rank, related, plain_hlc)
        self._related.update(related)
        for item in above:
            if item not in self._passed_on:
                self._passed_on[item] = self._passes_on(item)

    def _remove(self, task: WorknodeId) -> None:
        if (entry := self._entries.pop(task, None)) is None:
            return
        if (lane := entry.lane) is not None:
            self.changes[lane.branch] += 1
            if task not in self._suspended:
                order = self._lanes[lane]
                del order[bisect_left(order, entry.rank)]
                if not order:
                    del self._lanes[lane]
        self._claimed.discard(task)
        self._suspended.discard(task)
        for item in entry.related:
            self._related[item] -= 1
            if not self._related[item]:
                del self._related[item]
                self._passed_on.pop(item, None)
