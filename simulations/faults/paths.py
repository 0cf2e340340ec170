"""Network partitions of various shapes."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from attrs import frozen

from simulations.faults.drawing import (
    Pairs,
    between,
    duration_us,
    evenly,
    link_of,
    links_anew,
    region_or,
    some,
)
from simulations.strike import Strike

if TYPE_CHECKING:
    from simulations.world import World

#: The period of a flapping link, in seconds: from below the link timeout to above it.
TURN_S: Final = (0.5, 30.0)
_REGIONS_DRAWN: Final = 1 << 16


@frozen
class _Partition:
    """Cuts directed paths when it begins, and restores the same ones when it ends."""

    def begin(self, world: World, strike: Strike) -> None:
        pairs = self.pairs(world, strike)
        if links_anew(pairs, world):
            world.watch.befell(strike.kind)
        world.left[strike] = pairs
        world.network.weather.cut(pairs)
        world.network.paths_changed()

    def end(self, world: World, strike: Strike) -> None:
        world.mend(world.left.pop(strike, ()))

    def pairs(self, world: World, strike: Strike) -> Pairs:
        """Return the paths to cut; by default, between `strike.hosts` and all others."""
        rest = [number for number in range(len(world.hosts)) if number not in strike.hosts]
        return between(strike.hosts, rest)


@frozen
class Halves(_Partition):
    """Two sides of about the same size."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", some(random, hosts, hosts // 2))


@frozen
class Minority(_Partition):
    """A minority is cut off from the rest, but stays connected internally."""

    def draw(self, random: Random, hosts: int) -> Strike:
        count = random.randint(1, max(1, (hosts - 1) // 2))
        return Strike(0, duration_us(random), "", some(random, hosts, count))


@frozen
class Isolated(_Partition):
    """One host is cut off from all others."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", some(random, hosts, 1))


@frozen
class Ring(_Partition):
    """Each host reaches only its two neighbours, in the order of `strike.hosts`."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", some(random, hosts, hosts))

    def pairs(self, world: World, strike: Strike) -> Pairs:  # noqa: ARG002 - as declared
        ring = strike.hosts
        count = len(ring)
        kept = {(ring[at], ring[(at + 1) % count]) for at in range(count)}
        return [
            (one, two)
            for one in ring
            for two in ring
            if one != two and (one, two) not in kept and (two, one) not in kept
        ]


@frozen
class Bridge(_Partition):
    """Two halves are connected only through the first of `strike.hosts`."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", some(random, hosts, hosts))

    def pairs(self, world: World, strike: Strike) -> Pairs:  # noqa: ARG002 - as declared
        rest = strike.hosts[1:]
        half = len(rest) // 2
        return between(rest[:half], rest[half:])


@frozen
class OneWay(_Partition):
    """One host can only send, or only receive (`amount` 1)."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", some(random, hosts, 1), random.randrange(2))

    def pairs(self, world: World, strike: Strike) -> Pairs:
        pairs = super().pairs(world, strike)
        half = len(pairs) // 2
        return pairs[:half] if strike.amount else pairs[half:]


@frozen
class OneWayHalves(OneWay):
    """Traffic between two halves flows in only one direction."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", some(random, hosts, hosts // 2))


@frozen
class PairCut(_Partition):
    """Two hosts or regions cannot reach each other, but all others reach both."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", some(random, hosts, 2))

    def pairs(self, world: World, strike: Strike) -> Pairs:
        return link_of(world, strike)


@frozen
class RegionLoss(_Partition):
    """A region loses all networking, even internally; with one region, a third of the hosts."""

    def draw(self, random: Random, hosts: int) -> Strike:
        whom = some(random, hosts, hosts // 3)
        return Strike(0, duration_us(random), "", whom, random.randrange(_REGIONS_DRAWN))

    def pairs(self, world: World, strike: Strike) -> Pairs:
        lost = region_or(world, strike)
        return list(dict.fromkeys(between(lost, range(len(world.hosts)))))


@frozen
class Flapping:
    """The link between two hosts or regions goes down and up every `amount` ms."""

    def draw(self, random: Random, hosts: int) -> Strike:
        turn_ms = round(evenly(random, *TURN_S) * 1000)
        turns = random.randint(2, 8)
        return Strike(0, turns * turn_ms * 1000, "", some(random, hosts, 2), turn_ms)

    def begin(self, world: World, strike: Strike) -> None:
        world.left[strike] = ()
        self._turn(world, strike)

    def _turn(self, world: World, strike: Strike) -> None:
        cut = world.left.get(strike)
        if cut is None:
            return
        if cut:
            world.left[strike] = ()
            world.mend(cut)
        else:
            pairs = link_of(world, strike)
            if links_anew(pairs, world):
                world.watch.befell(strike.kind)
            world.left[strike] = pairs
            world.network.weather.cut(pairs)
            world.network.paths_changed()
        world.after(strike.amount * 1000, self._turn, world, strike)

    def end(self, world: World, strike: Strike) -> None:
        world.mend(world.left.pop(strike, ()))
