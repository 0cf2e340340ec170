"""Clock faults: drift, steps and freezes, each corrected when it ends."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from attrs import frozen

from simulations.faults.sampling import draw_hosts, duration_us, log_uniform
from simulations.strike import Strike

if TYPE_CHECKING:
    from simulations.world import World

#: Drift in parts per million: from a poor crystal to a broken virtual clock.
DRIFT_PPM: Final = (50, 100_000)
#: Jump size in ms: from within the tolerated clock skew to a wrong time zone.
STEP_MS: Final = (100, 3 * 3_600_000)


def _signed(random: Random, low: float, high: float) -> int:
    amount = round(log_uniform(random, low, high))
    return amount if random.random() < 0.5 else -amount


@frozen
class Drift:
    """A fault that makes a host's wall and monotonic clocks drift by `amount` parts per million."""

    def draw(self, random: Random, hosts: int) -> Strike:
        amount = _signed(random, *DRIFT_PPM)
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, 1), amount)

    def begin(self, world: World, strike: Strike) -> None:
        world.watch.fault_injected(strike.kind)
        host = world.fault_state[strike] = world.hosts[strike.hosts[0]]
        host.clock.drift(host.clock.drift_ppm + strike.amount, world.now_us)
        host.clock_changed()

    def end(self, world: World, strike: Strike) -> None:
        host = world.fault_state.pop(strike, None)
        if host is not None:
            host.clock.drift(host.clock.drift_ppm - strike.amount, world.now_us)
            host.clock_changed()


@frozen
class Step:
    """A fault that makes a host's wall clock jump by `amount` ms, and jump back when it ends."""

    def draw(self, random: Random, hosts: int) -> Strike:
        amount = _signed(random, *STEP_MS)
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, 1), amount)

    def begin(self, world: World, strike: Strike) -> None:
        world.watch.fault_injected(strike.kind)
        host = world.fault_state[strike] = world.hosts[strike.hosts[0]]
        host.clock.step(strike.amount, world.now_us)
        host.clock_changed()

    def end(self, world: World, strike: Strike) -> None:
        host = world.fault_state.pop(strike, None)
        if host is not None:
            host.clock.step(-strike.amount, world.now_us)
            host.clock_changed()


@frozen
class Freeze:
    """A fault that stops a host's wall clock, and corrects it when the fault ends."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, 1))

    def begin(self, world: World, strike: Strike) -> None:
        host = world.hosts[strike.hosts[0]]
        if host.clock.is_frozen:
            return
        world.watch.fault_injected(strike.kind)
        world.fault_state[strike] = host
        host.clock.freeze(world.now_us)
        host.clock_changed()

    def end(self, world: World, strike: Strike) -> None:
        host = world.fault_state.pop(strike, None)
        if host is not None:
            host.clock.thaw(world.now_us)
            host.clock.step(strike.for_us // 1000, world.now_us)
            host.clock_changed()
