"""
The lanes to fetch from each peer, and the link on which each is being requested.

A want is a lane and a target seq. Each request starts after the last locally stored entry, so an
interrupted transfer wastes at most one response. A lane is requested on one link at a time
(`InFlight`, shared by all links). Authority lanes come first, and data also waits for those that
another link is fetching: they may revoke a peer to which this node would pass the data on.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from capability.entry import LANE_AUTHORITY
from capability.ids import NodeKey
from crdt.classes import define, field
from mesh.gossip.limits import IN_FLIGHT_MS_MAX, PASSES_MAX, RANGES_MAX, WANTS_MAX
from mesh.gossip.messages import Range

#: (lane, author). This order puts authority before data, as frontier rows and anti-entropy do.
LaneKey = tuple[int, NodeKey]


class InFlight:
    """Tracks which link is fetching each lane, to avoid duplicate requests."""

    __slots__ = ("_reservations",)

    def __init__(self) -> None:
        # At most RANGES_MAX lanes per link.
        self._reservations: dict[LaneKey, tuple[int, int]] = {}

    def reserve(self, key: LaneKey, link: int, now_ms: int) -> None:
        self._reservations[key] = (link, now_ms + IN_FLIGHT_MS_MAX)

    def is_available(self, key: LaneKey, link: int, now_ms: int) -> bool:
        """Whether a lane may be requested on link *link*: no other one is fetching it."""
        reservation = self._reservations.get(key)
        return reservation is None or reservation[0] == link or reservation[1] <= now_ms

    def release(self, keys: Sequence[LaneKey], link: int) -> None:
        for key in keys:
            if key in self._reservations and self._reservations[key][0] == link:
                del self._reservations[key]

    def reserved_until(self, key: LaneKey) -> int:
        """Return when a connection's exclusive right to fetch a log expires; 0 if none has it."""
        reservation = self._reservations.get(key)
        return 0 if reservation is None else reservation[1]


@define
class Wants:
    """
    The lanes to fetch from one peer, each with the last seq that the peer advertises.

    A lane is *stalled* if a request for it added no entries. Stalled lanes are retried in another
    pass when nothing else is left, and only if the previous pass made progress. Retries are needed
    because one lane's entries may be acceptable only after a grant in another lane has arrived. A
    false advertisement costs at most `PASSES_MAX` requests.
    """

    _targets: dict[LaneKey, int] = field(factory=dict)
    _stalled: set[LaneKey] = field(factory=set)
    _has_advanced: bool = False
    _passes: int = 0
    #: When the first lane reserved by another link becomes free; 0 if there is none.
    free_ms: int = 0

    def __len__(self) -> int:
        return len(self._targets)

    def targets(self) -> dict[LaneKey, int]:
        return dict(self._targets)

    def add(self, key: LaneKey, target: int) -> None:
        """Queue a lane to fetch up to *target*. If the queue is full, a later round finds it."""
        if not self._targets:
            # Nothing is queued, so the retries counted for earlier lanes no longer apply.
            self.clear()
        if key in self._targets:
            self._targets[key] = max(target, self._targets[key])
        elif len(self._targets) < WANTS_MAX:
            self._targets[key] = target

    def lacks_authority(self, stored_seq: Callable[[LaneKey], int]) -> bool:
        """Whether an authority lane is still to be fetched, apart from the stalled ones."""
        return any(
            key[0] == LANE_AUTHORITY and key not in self._stalled and stored_seq(key) < target
            for key, target in self._targets.items()
        )

    def drop(self, key: LaneKey) -> None:
        self._targets.pop(key, None)
        self._stalled.discard(key)

    def clear(self) -> None:
        self._targets.clear()
        self._stalled.clear()
        self._has_advanced = False
        self._passes = 0
        self.free_ms = 0

    def advanced(self, key: LaneKey) -> None:
        """Record that asking the peer for the log *key* yielded new entries for the local copy."""
        self._has_advanced = True
        self._stalled.discard(key)

    def cap(self, key: LaneKey, target: int) -> None:
        """Lower the seq up to which a lane is fetched, as later entries are invalid."""
        if key in self._targets:
            self._targets[key] = min(target, self._targets[key])

    def stall(self, key: LaneKey) -> None:
        """Record that asking the peer for a log yielded no usable entries, and skip it for now."""
        if key in self._targets:
            self._stalled.add(key)

    def next_pass(self) -> bool:
        """
        Make the stalled lanes eligible again, and return whether a retry is allowed.

        A retry is allowed only if some lane has advanced since the last retry, and at most
        `PASSES_MAX` times.
        """
        if not self._has_advanced or self._passes >= PASSES_MAX:
            return False
        self._has_advanced = False
        self._passes += 1
        self._stalled.clear()
        return True

    def choose(
        self,
        stored_seq: Callable[[LaneKey], int],
        is_available: Callable[[LaneKey], bool],
        reserved_until: Callable[[LaneKey], int],
    ) -> tuple[Range, ...]:
        """
        Return up to `RANGES_MAX` ranges of entries to request, and forget completed lanes.

        Args:
            stored_seq: Returns the last stored seq of a lane.
            is_available: Whether no other link has reserved a lane.
            reserved_until: Returns when another link's reservation of a lane expires.
        """
        chosen: list[Range] = []
        self.free_ms = 0
        awaits_authority = False
        for key in sorted(self._targets):
            if awaits_authority and key[0] != LANE_AUTHORITY:
                break
            seq = stored_seq(key)
            target = self._targets[key]
            if seq >= target:
                self.drop(key)
                self._has_advanced = True
            elif key in self._stalled:
                continue
            elif not is_available(key):
                self.free_ms = min(self.free_ms or reserved_until(key), reserved_until(key))
                awaits_authority = key[0] == LANE_AUTHORITY
            else:
                chosen.append(Range(author=key[1], lane=key[0], first=seq + 1, last=target))
                if len(chosen) == RANGES_MAX:
                    break
        return tuple(chosen)
