"""
The times for which this machine has slept, which do not count against a run's time limit.

The monotonic clock stands still in a sleep, and the wall clock does not. A wall clock that is set
forward looks the same, and should not count either.
"""

from __future__ import annotations

from collections import deque
from typing import Final, NamedTuple

from crdt.classes import define, field
from mesh.core.inputs import Now

#: A smaller gain of the wall clock between two readings is drift.
_SLEEP_MS_MIN: Final = 2_000
#: A closed laptop may wake briefly every few minutes. This covers a week of that.
_SLEEPS_MAX: Final = 4_096


class _Sleep(NamedTuple):
    #: The earliest wall time at which it may have ended.
    ended_ms: int
    length_ms: int


@define(eq=False)
class Sleeps:
    """The sleeps since the node's start. Call `observe` about once a second."""

    _last: Now | None = None
    _sleeps: deque[_Sleep] = field(factory=lambda: deque(maxlen=_SLEEPS_MAX))

    def observe(self, now: Now) -> None:
        last, self._last = self._last, now
        if last is None:
            return
        gain_ms = (now.wall_ms - last.wall_ms) - (now.mono_ms - last.mono_ms)
        if gain_ms >= _SLEEP_MS_MIN:
            self._sleeps.append(_Sleep(last.wall_ms + gain_ms, gain_ms))

    def slept_since_ms(self, wall_ms: int, now: Now) -> int:
        """Return for how long the machine has slept since the wall time *wall_ms*."""
        self.observe(now)
        slept_ms = 0
        for sleep in reversed(self._sleeps):
            if sleep.ended_ms <= wall_ms:
                break
            slept_ms += sleep.length_ms
        return slept_ms
