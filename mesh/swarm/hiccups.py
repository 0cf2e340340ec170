"""
Hiccups: the time for which a node that has lost its hub expects it back.

When a hub stalls or restarts, each of its workers is alone, and would soon start the tasks of all
the others. So a *hiccup* begins when a node loses contact with peers through which it heard other
nodes: its last link closes, or all its peers let a confirmation time out. The node's loops then
start few tasks; see `mesh.features.tasks.claiming.hiccups`. A mesh in which all nodes were linked
has no hiccups.

The hiccup ends soon after contact is back, or as soon as those other nodes are heard again. Since
the hub may never return, it also ends when its time allowance (`WAIT_BEATS_MAX`) is used up.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from capability.ids import NodeKey
from crdt.classes import define, field
from mesh.core.inputs import Now
from mesh.core.limits import REDIAL_MS_MAX, REDIAL_MS_MIN
from mesh.swarm.heartbeats import Beats

#: Hiccups last at most this many heartbeats in total, within any `WINDOW_BEATS`. A guess.
WAIT_BEATS_MAX: Final = 4
WINDOW_BEATS: Final = 40
#: After a link is back, the other workers may still be in their backoff for this long, in ms.
RETURN_MS_MAX: Final = REDIAL_MS_MAX * 5 // 4


@define
class Hiccup:
    """One loss of contact. Times are monotonic."""

    began: Now
    #: When its time allowance is used up.
    limit_ms: int
    #: The nodes that were heard through others, and those of them that had idle agents.
    beyond: set[NodeKey]
    idle: set[NodeKey]
    lost_ms: int
    #: When contact was restored; None while there is no contact.
    back_ms: int | None = None

    @property
    def ends_ms(self) -> int:
        if self.back_ms is None:
            return self.limit_ms
        # The others' backoff has grown only for as long as the hub was away.
        return_ms = min(self.back_ms - self.lost_ms + REDIAL_MS_MIN, RETURN_MS_MAX)
        return min(self.limit_ms, self.back_ms + return_ms)


@define
class Hiccups:
    """Follows one node's contact with the mesh. Call `review` after each batch of inputs."""

    beats: Beats
    #: Returns whether all peers have let a confirmation time out.
    is_stalled: Callable[[], bool]
    has_contact: bool = False
    _current: Hiccup | None = None
    #: The beginnings and ends of the earlier hiccups within the window.
    _earlier: deque[tuple[int, int]] = field(factory=deque)

    def current(self, now: Now) -> Hiccup | None:
        hiccup = self._current
        return hiccup if hiccup is not None and now.mono_ms < hiccup.ends_ms else None

    def has_whole_allowance(self, now: Now) -> bool:
        """Whether there is no hiccup, and no earlier one would shorten the next."""
        is_whole = self._allowance_ms(now) == WAIT_BEATS_MAX * self.beats.beat_ms
        return is_whole and self._current is None

    def review(self, now: Now) -> None:
        had_contact = self.has_contact
        self.has_contact = bool(self.beats.links) and not self.is_stalled()
        if (hiccup := self._current) is not None and self._is_over(hiccup, now):
            self._earlier.append((hiccup.began.mono_ms, min(hiccup.ends_ms, now.mono_ms)))
            self._current = None
        if had_contact and not self.has_contact:
            self._lose_contact(now)
        elif self.has_contact and not had_contact and self._current is not None:
            self._current.back_ms = now.mono_ms

    def _is_over(self, hiccup: Hiccup, now: Now) -> bool:
        if now.mono_ms >= hiccup.ends_ms:
            return True
        if hiccup.back_ms is None:
            return False
        unheard = self.beats.not_heard_for(now.mono_ms - hiccup.back_ms, now)
        return unheard.isdisjoint(hiccup.beyond)

    def _lose_contact(self, now: Now) -> None:
        if self._current is not None:
            self._current.lost_ms = now.mono_ms
            self._current.back_ms = None
        elif beyond := self.beats.heard_only_through_others(now):
            idle = {node for node in beyond if (beat := self.beats.last_beat(node)) and beat.idle}
            limit_ms = now.mono_ms + self._allowance_ms(now)
            self._current = Hiccup(now, limit_ms, beyond, idle, now.mono_ms)

    def _allowance_ms(self, now: Now) -> int:
        since_ms = now.mono_ms - WINDOW_BEATS * self.beats.beat_ms
        self._earlier = deque(
            (began_ms, ended_ms)
            for began_ms, ended_ms in self._earlier
            if ended_ms > max(since_ms, began_ms)
        )
        used_ms = sum(ended_ms - max(began_ms, since_ms) for began_ms, ended_ms in self._earlier)
        return max(0, WAIT_BEATS_MAX * self.beats.beat_ms - used_ms)
