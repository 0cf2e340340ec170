"""Divergence time: how long hosts differ under load and faults, as users would notice."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from attrs import define

from simulations.strike import SECOND_US

if TYPE_CHECKING:
    from simulations.world import World

#: The interval between comparisons. Entries in flight at that moment count as divergence.
INTERVAL_S: Final = 1


@define(eq=False)
class Divergence:
    """Measures how long the running honest hosts store different entries."""

    world: World
    #: The total and the longest continuous divergence, in virtual seconds.
    total_s: int = 0
    longest_s: int = 0
    began_s: float | None = None
    ended_s: float | None = None
    _current_s: int = 0

    def begin(self) -> None:
        """Compare the hosts' logs once per second, until `end`."""
        self.began_s = self.world.now_s
        self._schedule()

    def end(self) -> None:
        """Stop comparing, and record the time."""
        self.ended_s = self.world.now_s

    def _schedule(self) -> None:
        self.world.after(INTERVAL_S * SECOND_US, self._sample)

    def _sample(self) -> None:
        if self.ended_s is not None:
            return
        # Log hashes are cheaper than state hashes, and the `agreement` checker ties the two.
        up = (host.running.replica.port for host in self.world.honest if host.is_up)
        if len({port.roots() for port in up}) > 1:
            self._current_s += INTERVAL_S
            self.total_s += INTERVAL_S
            self.longest_s = max(self.longest_s, self._current_s)
        else:
            self._current_s = 0
        self._schedule()
