"""
A host's wall and monotonic clocks, as functions of the true simulation time.

The wall clock can drift, jump and freeze; the monotonic clock only shares its drift. All arithmetic
uses integers, so a run is identical on every machine.
"""

from __future__ import annotations

from typing import Final

from attrs import define

from mesh.core.inputs import Now

#: 2026-11-20T00:00:00Z in ms: the wall time at which every simulation starts.
WALL_MS_START: Final = 1_795_132_800_000
_MILLION: Final = 1_000_000


@define
class HostClock:
    """One host's view of the time."""

    #: The simulation time of the last adjustment, and both clocks' readings then, in µs.
    _since_us: int = 0
    _mono_us: int = 0
    _wall_us: int = WALL_MS_START * 1000
    #: Parts per million by which both clocks run fast; negative for slow.
    drift_ppm: int = 0
    is_frozen: bool = False
    #: The cached last reading and its time, since one step reads the clock several times.
    _cached: Now | None = None
    _cached_us: int = 0

    def now(self, at_us: int) -> Now:
        """Read the wall and monotonic clocks at simulation time *at_us*, which only grows."""
        if self._cached is None or at_us != self._cached_us:
            elapsed = self._elapsed(at_us)
            wall = self._wall_us if self.is_frozen else self._wall_us + elapsed
            self._cached = Now((self._mono_us + elapsed) // 1000, wall // 1000)
            self._cached_us = at_us
        return self._cached

    def true_us(self, mono_ms: int) -> int:
        """Return the first simulation time, in µs, at which the monotonic clock reads *mono_ms*."""
        ahead = mono_ms * 1000 - self._mono_us
        at_us = self._since_us + -(-ahead * _MILLION // (_MILLION + self.drift_ppm))
        # The clock rounds down, so it may be a µs or two short of the target.
        while (self._mono_us + self._elapsed(at_us)) // 1000 < mono_ms:
            at_us += 1
        return at_us

    def drift(self, ppm: int, at_us: int) -> None:
        """Make both clocks run fast by *ppm* parts per million from simulation time *at_us* on."""
        self._rebase(at_us)
        self.drift_ppm = ppm

    def step(self, by_ms: int, at_us: int) -> None:
        """Make the wall clock jump by *by_ms* milliseconds at simulation time *at_us*."""
        self._rebase(at_us)
        self._wall_us = max(0, self._wall_us + by_ms * 1000)

    def freeze(self, at_us: int) -> None:
        """Stop the wall clock, like a paused virtual machine or a dead battery."""
        self._rebase(at_us)
        self.is_frozen = True

    def thaw(self, at_us: int) -> None:
        """Restart a frozen wall clock from the time at which it stopped."""
        self._rebase(at_us)
        self.is_frozen = False

    def correct(self, at_us: int) -> None:
        """Set the wall clock to the true simulation time, and end any drift or freeze."""
        self._rebase(at_us)
        self.is_frozen = False
        self.drift_ppm = 0
        self._wall_us = WALL_MS_START * 1000 + at_us

    def _elapsed(self, at_us: int) -> int:
        elapsed = at_us - self._since_us
        return elapsed + elapsed * self.drift_ppm // _MILLION

    def _rebase(self, at_us: int) -> None:
        self._cached = None
        elapsed = self._elapsed(at_us)
        self._mono_us += elapsed
        if not self.is_frozen:
            self._wall_us += elapsed
        self._since_us = at_us
