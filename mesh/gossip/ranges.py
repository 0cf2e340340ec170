"""
The logs (lanes) to fetch from each peer, and the link on which each is being requested.

A want is a lane and a target seq. Each request starts after the current local head, so an
interrupted transfer wastes at most one window. Authority lanes come first. A lane is in flight on
one link at a time (`InFlight`, shared by all links).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from capability.ids import NodeKey
from crdt.classes import define, field
from mesh.gossip.limits import IN_FLIGHT_MS_MAX, PASSES_MAX, RANGES_MAX, WANTS_MAX
from mesh.gossip.messages import Range

#: (lane, author). This order puts authority before data, as frontier rows and anti-entropy do.
LaneKey = tuple[int, NodeKey]


class InFlight:
    """Tracks which link is fetching each author's log, so that no other requests it too."""

    __slots__ = ("_asked",)

    def __init__(self) -> None:
        # At most RANGES_MAX lanes per link.
        self._asked: dict[LaneKey, tuple[int, int]] = {}

    def take(self, key: LaneKey, link: int, now_ms: int) -> None:
        self._asked[key] = (link, now_ms + IN_FLIGHT_MS_MAX)

    def free(self, key: LaneKey, link: int, now_ms: int) -> bool:
        """Whether an author's log may be requested on *link*: no other link is fetching it."""
        held = self._asked.get(key)
        return held is None or held[0] == link or held[1] <= now_ms

    def release(self, keys: Sequence[LaneKey], link: int) -> None:
        for key in keys:
            if key in self._asked and self._asked[key][0] == link:
                del self._asked[key]

    def until(self, key: LaneKey) -> int:
        """Return when a link's reservation to fetch a log expires, or 0 if there is none."""
        held = self._asked.get(key)
        return 0 if held is None else held[1]


@define
class Wants:
    """
    The logs (lanes) to fetch from one peer, each with the last seq that it advertises.

    A requested lane that did not advance is *stalled*. It is retried in the next pass, which starts
    when nothing else is left, and only if the previous pass made progress. This serves an authority
    lane whose author is introduced by a later lane, while a false advertisement costs at most
    `PASSES_MAX` requests.
    """

    _targets: dict[LaneKey, int] = field(factory=dict)
    _stalled: set[LaneKey] = field(factory=set)
    _moved: bool = False
    _passes: int = 0
    #: When the first lane reserved by another link becomes free; 0 if there is none.
    free_ms: int = 0

    def __len__(self) -> int:
        return len(self._targets)

    def add(self, key: LaneKey, target: int) -> None:
        """Queue a log for fetching up to *target*. If the queue is full, a later sync finds it."""
        if not self._targets:
            # Further wants belong to a new session.
            self.clear()
        if key in self._targets:
            self._targets[key] = max(target, self._targets[key])
        elif len(self._targets) < WANTS_MAX:
            self._targets[key] = target

    def drop(self, key: LaneKey) -> None:
        self._targets.pop(key, None)
        self._stalled.discard(key)

    def clear(self) -> None:
        self._targets.clear()
        self._stalled.clear()
        self._moved = False
        self._passes = 0
        self.free_ms = 0

    def moved(self, key: LaneKey) -> None:
        """Record that new entries of a requested log have arrived."""
        self._moved = True
        self._stalled.discard(key)

    def cap(self, key: LaneKey, target: int) -> None:
        """Fetch a log only up to *target*, because the peer's entries beyond it are invalid."""
        if key in self._targets:
            self._targets[key] = min(target, self._targets[key])

    def stall(self, key: LaneKey) -> None:
        """Record that a request for a log's entries returned nothing new."""
        if key in self._targets:
            self._stalled.add(key)

    def next_pass(self) -> bool:
        """Retry the logs whose requests stalled, if others advanced. Return whether it did."""
        if not self._moved or self._passes >= PASSES_MAX:
            return False
        self._moved = False
        self._passes += 1
        self._stalled.clear()
        return True

    def choose(
        self,
        held: Callable[[LaneKey], int],
        free: Callable[[LaneKey], bool],
        until: Callable[[LaneKey], int],
    ) -> tuple[Range, ...]:
        """
        Return up to `RANGES_MAX` ranges of entries to request, and forget completed logs.

        Args:
            held: Returns the last stored seq of a lane.
            free: Whether no other link has reserved a lane.
            until: Returns when a lane becomes free.
        """
        chosen: list[Range] = []
        self.free_ms = 0
        for key in sorted(self._targets):
            seq, target = held(key), self._targets[key]
            if seq >= target:
                self.drop(key)
                self._moved = True
            elif key in self._stalled:
                continue
            elif not free(key):
                self.free_ms = min(self.free_ms or until(key), until(key))
            else:
                chosen.append(Range(author=key[1], lane=key[0], first=seq + 1, last=target))
                if len(chosen) == RANGES_MAX:
                    break
        return tuple(chosen)
