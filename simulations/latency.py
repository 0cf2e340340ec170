"""
Latency models: a local network, regions, and a heavy tail.

Each model is a function of the two hosts' regions and the simulation's random generator.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from random import Random
from typing import Final

from attrs import frozen

#: One-way latency on a local network, in µs. Source: 0.2–0.5 ms round trips on switched Ethernet,
#: plus socket overhead.
LAN_US: Final = (100, 350)
#: One in this many messages hits a busy machine and takes up to a hundred times as long.
LAN_SPIKE_ONE_IN: Final = 500
#: Uniform jitter around the latency between regions, in per cent.
WAN_JITTER_PERCENT: Final = 10
#: The assumed shape of the Pareto tail: finite mean, infinite variance.
TAIL_SHAPE: Final = 1.5
#: The maximum latency, in µs; TCP would have given up long before.
LATENCY_US_MAX: Final = 30_000_000

#: One way between regions, in ms: half of typical round trips between public clouds' regions.
WAN_MS: Final[Mapping[frozenset[str], float]] = {
    frozenset(("us-east", "us-west")): 32.0,
    frozenset(("us-east", "eu")): 42.0,
    frozenset(("us-west", "eu")): 70.0,
    frozenset(("us-east", "asia")): 105.0,
    frozenset(("us-west", "asia")): 55.0,
    frozenset(("eu", "asia")): 110.0,
}
REGIONS: Final = ("us-east", "us-west", "eu", "asia")

Latency = Callable[[str, str, Random], int]


def lan(_source: str, _target: str, random: Random) -> int:
    """Draw a local network's one-way latency in µs: under a millisecond, with occasional spikes."""
    low, high = LAN_US
    base = low + int((high - low) * random.random())
    if random.random() * LAN_SPIKE_ONE_IN < 1:
        base += int(100 * base * random.random())
    return base


def wan(source: str, target: str, random: Random) -> int:
    """
    Draw the one-way latency between two regions, in µs, with jitter.

    Hosts in the same region, or in regions that `WAN_MS` does not list, get the latency of a LAN.
    """
    one_way_ms = WAN_MS.get(frozenset((source, target)))
    if one_way_ms is None:
        return lan(source, target, random)
    spread = 1 + (2 * random.random() - 1) * WAN_JITTER_PERCENT / 100
    return int(one_way_ms * 1000 * spread)


@frozen
class HeavyTail:
    """Latency around *median_us* with a long tail, like a crowded wireless network."""

    median_us: int = 5_000

    def __call__(self, _source: str, _target: str, random: Random) -> int:
        # The median of a Pareto variate is 2 ** (1 / shape) times its minimum.
        least = self.median_us / 2 ** (1 / TAIL_SHAPE)
        return min(LATENCY_US_MAX, int(least * (1 - random.random()) ** (-1 / TAIL_SHAPE)))


MODELS: Final[dict[str, Latency]] = {"lan": lan, "wan": wan, "heavy-tail": HeavyTail()}
