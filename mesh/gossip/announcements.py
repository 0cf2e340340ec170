"""
Entries that peers announced but that have not arrived: which peer to ask, and when.

The Plumtree paper keeps a timer per message. Lanes have no gaps, so one timer per lane is enough:
an announcing peer reports its position, and may be asked if its first announced entry is still
missing after `GRAFT_MS`. One announcer per lane is asked at a time, preferring responsive peers and
then the fewest hops. One that does not respond within `REGRAFT_MS` is dropped. When none is left,
anti-entropy fetches the entries.
"""

from __future__ import annotations

from collections.abc import Callable

from crdt.classes import define, field, frozen
from mesh.gossip.limits import AWAITED_MAX, GRAFT_MS, GRAFTS_MAX, REGRAFT_MS
from mesh.gossip.tree import Lane


@define
class _Announcer:
    #: The first announced entry that is still missing, and since when.
    first: int
    since_ms: int
    #: The last announced entry.
    last: int
    last_ms: int
    hops: int

    def advance(self, seq: int) -> None:
        """Record that this node now stores the log that a peer announced, up to entry *seq*."""
        if self.first <= seq:
            self.first = self.last
            self.since_ms = self.last_ms


@define
class _Request:
    link: int
    after: int
    since_ms: int


@define
class _AwaitedLane:
    announcers: dict[int, _Announcer] = field(factory=dict)
    request: _Request | None = None

    @property
    def due_ms(self) -> int:
        if self.request is not None:
            return self.request.since_ms + REGRAFT_MS
        return min(item.since_ms for item in self.announcers.values()) + GRAFT_MS


@frozen
class GraftRequest:
    """A decision to ask one peer for announced entries that have not arrived."""

    link: int
    lane: Lane
    after: int
    #: The hop count that entries from this peer will have.
    hops: int


class MissingEntries:
    """The announced entries that have not arrived, by lane."""

    __slots__ = ("_due_ms", "_lanes", "_lanes_by_link")

    def __init__(self) -> None:
        self._lanes: dict[Lane, _AwaitedLane] = {}
        # Link → the lanes that it has announced; at most AWAITED_MAX each.
        self._lanes_by_link: dict[int, set[Lane]] = {}
        # A lower bound on when the next lane is due.
        self._due_ms: int | None = None

    def __len__(self) -> int:
        return len(self._lanes)

    @property
    def deadline(self) -> int | None:
        """When the next announced entry may become overdue, in monotonic ms; None if idle."""
        return self._due_ms

    def announced(
        self, link: int, lane: Lane, seq: int, hops: int, now_ms: int, *, immediate: bool
    ) -> None:
        """
        Record that the peer on *link* has an entry that is missing here.

        Args:
            link: The announcer's link.
            lane: Author and lane.
            seq: The entry's position.
            hops: Its hop count if that peer sent it.
            now_ms: The monotonic time.
            immediate: Ask without delay, as no other peer is expected to push it.
        """
        lanes = self._lanes_by_link.setdefault(link, set())
        if lane not in lanes and len(lanes) >= AWAITED_MAX:
            return
        lanes.add(lane)
        awaited = self._lanes.setdefault(lane, _AwaitedLane())
        since_ms = now_ms - GRAFT_MS if immediate else now_ms
        item = awaited.announcers.get(link)
        if item is None:
            awaited.announcers[link] = _Announcer(seq, since_ms, seq, now_ms, hops)
        elif seq > item.last:
            item.last = seq
            item.last_ms = now_ms
            item.hops = hops
        self._lower_deadline(awaited.due_ms)

    def _lower_deadline(self, due_ms: int) -> None:
        self._due_ms = due_ms if self._due_ms is None else min(self._due_ms, due_ms)

    def arrived(self, lane: Lane, seq: int) -> tuple[int, int] | None:
        """
        Record that an announced entry has arrived, and stop waiting for it.

        Returns:
            (hops, link) of its nearest announcer, or None if it was not announced.
        """
        awaited = self._lanes.get(lane)
        if awaited is None:
            return None
        nearest = None
        for link, item in sorted(awaited.announcers.items()):
            if item.first <= seq <= item.last:
                nearest = min(nearest or (item.hops, link), (item.hops, link))
            item.advance(seq)
            if item.last <= seq:
                self._remove_announcer(lane, awaited, link)
        if awaited.request is not None and awaited.request.after < seq:
            awaited.request = None
        self._reschedule(lane, awaited)
        return nearest

    def closed(self, link: int) -> None:
        """Forget the announcements on a closed link: Plumtree's NeighborDown."""
        for lane in sorted(self._lanes_by_link.pop(link, ())):
            awaited = self._lanes[lane]
            awaited.announcers.pop(link)
            if awaited.request is not None and awaited.request.link == link:
                awaited.request = None
            self._reschedule(lane, awaited)

    def _remove_announcer(self, lane: Lane, awaited: _AwaitedLane, link: int) -> None:
        del awaited.announcers[link]
        self._lanes_by_link[link].discard(lane)

    def _reschedule(self, lane: Lane, awaited: _AwaitedLane) -> None:
        if awaited.announcers:
            self._lower_deadline(awaited.due_ms)
        else:
            del self._lanes[lane]
        if not self._lanes:
            self._due_ms = None

    def due(
        self,
        now_ms: int,
        stored_seq: Callable[[Lane], int],
        rank: Callable[[int], tuple[bool, int]],
    ) -> tuple[list[GraftRequest], list[int]]:
        """
        Choose the peers to ask for announced entries that are overdue.

        Args:
            now_ms: The monotonic time.
            stored_seq: Returns the last stored seq of a lane.
            rank: Orders the eligible links; the lowest is asked.

        Returns:
            At most GRAFTS_MAX lanes to request, and the links that did not respond.
        """
        requests: list[GraftRequest] = []
        unresponsive: list[int] = []
        for lane in sorted(lane for lane, item in self._lanes.items() if item.due_ms <= now_ms):
            if len(requests) == GRAFTS_MAX:
                break
            request, failed = self._next_request(lane, stored_seq(lane), now_ms, rank)
            requests += [] if request is None else [request]
            unresponsive += [] if failed is None else [failed]
        self._due_ms = min((item.due_ms for item in self._lanes.values()), default=None)
        return requests, unresponsive

    def _next_request(
        self, lane: Lane, seq: int, now_ms: int, rank: Callable[[int], tuple[bool, int]]
    ) -> tuple[GraftRequest | None, int | None]:
        awaited = self._lanes[lane]
        failed = None
        if awaited.request is not None and awaited.request.after >= seq:
            failed = awaited.request.link
            if failed in awaited.announcers:
                self._remove_announcer(lane, awaited, failed)
        awaited.request = None
        for link, item in sorted(awaited.announcers.items()):
            item.advance(seq)
            if item.last <= seq:
                self._remove_announcer(lane, awaited, link)
        # After one timeout the entry is overdue, so any announcer is eligible.
        ready = [
            (rank(link), item.hops, link)
            for link, item in awaited.announcers.items()
            if failed is not None or item.since_ms + GRAFT_MS <= now_ms
        ]
        request = None
        if ready:
            _, hops, link = min(ready)
            awaited.request = _Request(link, seq, now_ms)
            request = GraftRequest(link, lane, seq, hops)
        self._reschedule(lane, awaited)
        return request, failed
