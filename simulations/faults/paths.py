"""Network partitions of various shapes."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from attrs import frozen

from simulations.faults.sampling import (
    Pairs,
    any_path_up,
    between,
    draw_hosts,
    duration_us,
    link_of,
    log_uniform,
    region_hosts,
)
from simulations.strike import Strike

if TYPE_CHECKING:
    from simulations.world import World

#: The period of a flapping link, in seconds: from below the link timeout to above it.
PERIOD_S: Final = (0.5, 30.0)
_REGIONS_DRAWN: Final = 1 << 16


@frozen
class _Partition:
    """The base class of network partitions, which block packets between hosts until they end."""

    def begin(self, world: World, strike: Strike) -> None:
        pairs = self.pairs(world, strike)
        if any_path_up(pairs, world):
            world.watch.fault_injected(strike.kind)
        world.fault_state[strike] = pairs
        world.network.conditions.cut(pairs)
        world.network.paths_changed()

    def end(self, world: World, strike: Strike) -> None:
        world.restore(world.fault_state.pop(strike, ()))

    def pairs(self, world: World, strike: Strike) -> Pairs:
        """Return the paths to cut; by default, between `strike.hosts` and all others."""
        rest = [number for number in range(len(world.hosts)) if number not in strike.hosts]
        return between(strike.hosts, rest)


@frozen
class Halves(_Partition):
    """Two sides of about the same size."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, hosts // 2))


@frozen
class Minority(_Partition):
    """A minority is cut off from the rest, but stays connected internally."""

    def draw(self, random: Random, hosts: int) -> Strike:
        count = random.randint(1, max(1, (hosts - 1) // 2))
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, count))


@frozen
class Isolated(_Partition):
    """One host is cut off from all others."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, 1))


@frozen
class Ring(_Partition):
    """The hosts form a ring, each reaching only its neighbours."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, hosts))

    def pairs(self, world: World, strike: Strike) -> Pairs:  # noqa: ARG002 - as declared
        ring = strike.hosts
        count = len(ring)
        kept = {(ring[at], ring[(at + 1) % count]) for at in range(count)}
        return [
            (first, second)
            for first in ring
            for second in ring
            if first != second and (first, second) not in kept and (second, first) not in kept
        ]


@frozen
class Bridge(_Partition):
    """Two halves are connected only through the first of `strike.hosts`."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, hosts))

    def pairs(self, world: World, strike: Strike) -> Pairs:  # noqa: ARG002 - as declared
        rest = strike.hosts[1:]
        half = len(rest) // 2
        return between(rest[:half], rest[half:])


@frozen
class OneWay(_Partition):
    """An asymmetric partition in which one host can only send, or with `amount` 1 only receive."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, 1), random.randrange(2))

    def pairs(self, world: World, strike: Strike) -> Pairs:
        pairs = super().pairs(world, strike)
        half = len(pairs) // 2
        return pairs[:half] if strike.amount else pairs[half:]


@frozen
class OneWayHalves(OneWay):
    """An asymmetric partition in which packets flow only one way between two halves of a mesh."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, hosts // 2))


@frozen
class PairCut(_Partition):
    """A partial partition that cuts only the link between two hosts or two regions."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, 2))

    def pairs(self, world: World, strike: Strike) -> Pairs:
        return link_of(world, strike)


@frozen
class RegionLoss(_Partition):
    """A region loses all networking, even internally; with one region, a third of the hosts."""

    def draw(self, random: Random, hosts: int) -> Strike:
        targets = draw_hosts(random, hosts, hosts // 3)
        return Strike(0, duration_us(random), "", targets, random.randrange(_REGIONS_DRAWN))

    def pairs(self, world: World, strike: Strike) -> Pairs:
        lost = region_hosts(world, strike)
        return list(dict.fromkeys(between(lost, range(len(world.hosts)))))


@frozen
class Flapping:
    """A fault that toggles the link between two hosts or regions every `amount` ms."""

    def draw(self, random: Random, hosts: int) -> Strike:
        period_ms = round(log_uniform(random, *PERIOD_S) * 1000)
        flaps = random.randint(2, 8)
        return Strike(0, flaps * period_ms * 1000, "", draw_hosts(random, hosts, 2), period_ms)

    def begin(self, world: World, strike: Strike) -> None:
        world.fault_state[strike] = ()
        self._toggle(world, strike)

    def _toggle(self, world: World, strike: Strike) -> None:
        cut = world.fault_state.get(strike)
        if cut is None:
            return
        if cut:
            world.fault_state[strike] = ()
            world.restore(cut)
        else:
            pairs = link_of(world, strike)
            if any_path_up(pairs, world):
                world.watch.fault_injected(strike.kind)
            world.fault_state[strike] = pairs
            world.network.conditions.cut(pairs)
            world.network.paths_changed()
        world.after(strike.amount * 1000, self._toggle, world, strike)

    def end(self, world: World, strike: Strike) -> None:
        world.restore(world.fault_state.pop(strike, ()))
