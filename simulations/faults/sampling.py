"""Helpers for drawing a fault's duration, hosts and network paths."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from random import Random
from typing import TYPE_CHECKING, Final

from simulations.overlay import are_connected
from simulations.strike import SECOND_US

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.strike import Strike
    from simulations.world import World

#: The duration of a fault, in seconds: from below the link timeout to far above it.
FOR_S: Final = (0.5, 60.0)

#: An amount that selects no region, so the fault affects the hosts that it names.
AS_NAMED: Final = -1
#: The kinds that affect a region, chosen by `region_hosts`.
REGIONAL: Final = ("region_loss", "region_power_loss")
#: The minimum number of honest hosts: a comparison needs two.
HONEST_MIN: Final = 2

Pairs = list[tuple[int, int]]


def log_uniform(random: Random, low: float, high: float) -> float:
    """Draw from a log-uniform distribution between *low* and *high*."""
    drawn: float = low * (high / low) ** random.random()
    return drawn


def duration_us(random: Random, low_s: float = FOR_S[0], high_s: float = FOR_S[1]) -> int:
    """Draw a fault's duration in µs, log-uniformly between *low_s* and *high_s* seconds."""
    return round(log_uniform(random, low_s, high_s) * SECOND_US)


def draw_hosts(random: Random, hosts: int, count: int) -> tuple[int, ...]:
    """Draw *count* distinct host numbers below *hosts*; always at least one, and at most all."""
    return tuple(random.sample(range(hosts), min(hosts, max(1, count))))


def between(first: Collection[int], second: Collection[int]) -> Pairs:
    """Return all (source, target) pairs between two groups of hosts, in both directions."""
    pairs = [(a, b) for a in first for b in second if a != b]
    return pairs + [(b, a) for a, b in pairs]


def link_of(world: World, strike: Strike) -> Pairs:
    """
    Return all directed host pairs between the two ends of the link that a strike affects.

    If its hosts span several regions, one end is those in the first host's region; otherwise it is
    the first host alone. Its remaining hosts are the other end.
    """
    first = strike.hosts[0]
    region = world.hosts[first].region
    near = [number for number in strike.hosts if world.hosts[number].region == region]
    near = near if len(near) < len(strike.hosts) else [first]
    return between(near, [number for number in strike.hosts if number not in near])


def region_hosts(world: World, strike: Strike) -> tuple[int, ...]:
    """
    Return the hosts that an outage of one region affects.

    Faults are drawn before hosts and regions exist, so `strike.amount` is a random number that
    indexes the sorted region names, modulo their count. If there is only one region, or the amount
    is `AS_NAMED`, return the hosts that the fault lists.
    """
    regions = sorted({host.region for host in world.hosts})
    if len(regions) < 2 or strike.amount == AS_NAMED:
        return strike.hosts
    region = regions[strike.amount % len(regions)]
    return tuple(host.number for host in world.hosts if host.region == region)


def running(world: World, numbers: Iterable[int]) -> list[Host]:
    """Return the hosts with these *numbers* that are running and not paused."""
    hosts = [world.hosts[number] for number in numbers]
    return [host for host in hosts if host.is_up and not host.is_paused]


def is_expendable(world: World, host: Host) -> bool:
    """
    Whether enough honest hosts remain to check convergence if a fault makes *host* dishonest.

    At least `HONEST_MIN` must be honest and connected through honest hosts. Peers may refuse a
    dishonest host, which also cuts off any host that depends on it.
    """
    honest = [other for other in world.honest if other is not host and not other.is_gone]
    return len(honest) >= HONEST_MIN and are_connected(honest)


def has_recovered_log(host: Host) -> bool:
    """
    Whether a host has all entries of its own log that other hosts store, even after a data loss.

    Until then the others must not lose data, because it would be gone everywhere. A restored host
    asks the first peer that it meets, and if that peer lacks the entries, a fork is unavoidable.
    Cost: O(entries).
    """
    if host.disk.unreadable:
        return False
    if host.may_lack_own_entries:
        author = host.signer.public
        store = host.disk.store
        others = (other.disk.store for other in host.world.hosts if other is not host)
        stored = {
            s.entry.id
            for other in others
            for s in other.entries()
            if s.entry.header.author == author
        }
        host.may_lack_own_entries = len(store.entries_by_id(tuple(stored))) < len(stored)
    return not host.may_lack_own_entries


def any_path_up(pairs: Iterable[tuple[int, int]], world: World) -> bool:
    """Whether any of these (source, target) host pairs are both running and not yet partitioned."""
    hosts = world.hosts
    conditions = world.network.conditions
    return any(
        hosts[first].is_up and hosts[second].is_up and conditions.reaches(first, second)
        for first, second in pairs
    )
