"""
Strikes: scheduled faults, each with a kind, time, targets and intensity.

A schedule is a plain value, drawn from the seed before the run begins. It can therefore be printed,
shortened and rerun without changing the run's own random draws.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import TYPE_CHECKING, Final, Protocol

from attrs import frozen

if TYPE_CHECKING:
    from simulations.world import World

SECOND_US: Final = 1_000_000
#: Faults per schedule: enough for one every four virtual seconds for an hour.
STRIKES_MAX: Final = 1_000
#: The mean time between faults, in seconds, chosen so that some overlap and some periods are calm.
PAUSE_S: Final = 8.0


@frozen
class Strike:
    """
    One fault that is scheduled for injection into a simulation.

    Attributes:
        at_us: Its start, in simulated µs after the workload begins.
        for_us: Its duration; 0 for an instantaneous fault.
        kind: Its name in `simulations.faults.FAULTS`.
        hosts: The numbers of the affected hosts. The kind defines what their order means.
        amount: Its intensity, in a unit that the kind defines.
    """

    at_us: int
    for_us: int
    kind: str
    hosts: tuple[int, ...] = ()
    amount: int = 0

    def __str__(self) -> str:
        """Format the strike as one line."""
        targets = ",".join(map(str, self.hosts)) or "all"
        span = f" for {self.for_us / SECOND_US:.1f} s" if self.for_us else ""
        size = f" ({self.amount})" if self.amount else ""
        return f"{self.at_us / SECOND_US:7.1f} s  {self.kind}{size} at {targets}{span}"


class Fault(Protocol):
    """One kind of fault. Its only state is what `begin` stores for `end`."""

    def draw(self, random: Random, hosts: int) -> Strike:
        """Draw one occurrence of this fault for *hosts* hosts. The caller sets `at_us`."""

    def begin(self, world: World, strike: Strike) -> None:
        """Inject the fault, and call `world.watch.fault_injected` when it takes effect."""

    def end(self, world: World, strike: Strike) -> None:
        """Undo an injected fault when its time is over, at the latest when the workload ends."""


def draw_schedule(
    random: Random, kinds: Sequence[tuple[str, Fault]], *, hosts: int, for_s: float
) -> tuple[Strike, ...]:
    """Draw faults at random times in the first *for_s* seconds, sorted by time."""
    strikes: list[Strike] = []
    at_s = random.expovariate(1 / PAUSE_S)
    while kinds and at_s < for_s and len(strikes) < STRIKES_MAX:
        kind, fault = kinds[random.randrange(len(kinds))]
        drawn = fault.draw(random, hosts)
        at_us = round(at_s * SECOND_US)
        strikes.append(Strike(at_us, drawn.for_us, kind, drawn.hosts, drawn.amount))
        at_s += random.expovariate(1 / PAUSE_S)
    return tuple(strikes)
