"""
The broadcast experiment: selected peers versus a full mesh, and the loss of half the hosts.

    python -m simulations.spread --nodes 200 --regions 8
    python -m simulations.spread --nodes 60 --regions 4 --full

Each entry must be sent to each host at least once; further copies are redundant. Hops are the
connections between an entry's author and a receiver. The regions only influence which peers the
hosts select: every connection has the latency of a local network.
"""

from __future__ import annotations

import argparse
import math
from collections.abc import Sequence
from random import Random
from typing import Final

from attrs import define, frozen

from capability.ids import NodeKey
from mesh.core.limits import BEAT_MS
from mesh.core.records import PutEntry, Record
from mesh.core.writes import Create
from mesh.gossip.messages import Entries, Push
from simulations.host import Host
from simulations.latency import MODELS
from simulations.overlay import chosen, full
from simulations.pipe import End
from simulations.watch import Watcher
from simulations.world import World

#: The time for hosts to select their links after a simultaneous start or after failures, in
#: seconds: four heartbeats to detect lost hosts, plus twice the 30 s after which a link is dropped.
SETTLE_S: Final = 120.0
#: The interval between counts of the links, in seconds.
SAMPLE_S: Final = 0.5
#: Warm-up entries, which build the broadcast tree and are not measured.
WARM: Final = 40
COUNTED: Final = 40
#: The time allowed for each entry to reach all hosts, in seconds.
ENTRY_S: Final = 1.0


@define(eq=False)
class _TransmissionCounter(Watcher):
    """Counts the entries that hosts send and store, and their maximum hops."""

    world: World
    entries: int = 0
    hops: int = 0
    #: Other authors' entries that were stored.
    received: int = 0

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        del host
        self.received += sum(type(record) is PutEntry and not record.own for record in records)

    def sent(self, host: Host, end: End, data: bytes) -> None:
        del host, end
        message = self.world.decoder.message(data, size_max=len(data))
        if isinstance(message, Push | Entries):
            self.entries += len(message.entries)
        if isinstance(message, Push):
            self.hops = max(self.hops, message.hops + 1)


@frozen
class Spread:
    """
    Broadcast metrics of one simulated topology.

    They are the connections per host, the copies of an entry sent per receiver, and the hops and
    time that an entry takes to reach all hosts.
    """

    hosts: int
    links_mean: float
    links_most: int
    copies: float
    hops_mean: float
    hops_most: int
    #: The mean and maximum time for an entry to reach all hosts, in ms.
    took_ms: float
    took_ms_most: int

    def __str__(self) -> str:
        return (
            f"{self.hosts} hosts, {self.links_mean:.1f} connections each "
            f"(at most {self.links_most}): {self.copies:.3f} copies per receiver, "
            f"{self.hops_mean:.1f} hops (at most {self.hops_most}), "
            f"{self.took_ms:.0f} ms (at most {self.took_ms_most})"
        )


@frozen
class Loss:
    """The peak connections per host, and time to converge, after half the hosts die."""

    links_most: int
    converged_s: float


def large_world(nodes: int, regions: int, *, is_full: bool = False, seed: int = 7) -> World:
    """
    Return a simulated mesh whose hosts all started at once and have had time to connect.

    Each starts with two known peers and selects its connections, or connects to all if *is_full*.
    """
    world = World(seed, latency=MODELS["lan"], beat_ms=BEAT_MS)
    names = tuple(f"r{number}" for number in range(regions))
    edges = (full if is_full else chosen)(nodes, Random(seed))
    world.spawn(nodes, regions=names, edges=edges, is_open=not is_full)
    world.run(until_s=world.now_s + SETTLE_S)
    return world


def links_of(host: Host) -> set[NodeKey]:
    """Return the host's linked peers."""
    return {state.peer for state in host.running.links.values() if state.hello is not None}


def lose_half(world: World, *, seed: int = 5) -> Loss:
    """
    Cut the power of half of the simulated machines, and time how a survivor's write spreads.

    Raises:
        AssertionError: The write did not reach all survivors.
    """
    for host in Random(seed).sample(world.up, len(world.up) // 2):
        host.die(is_power_loss=True)
    up = world.up
    began_s = world.now_s
    root = up[0].running.replica.store.root
    world.submit(up[0], Create(root, "task", nonce=bytes(16)))
    most = 0
    took_s = math.inf
    while world.now_s < began_s + SETTLE_S:
        world.run(until_s=world.now_s + SAMPLE_S)
        most = max(most, *(len(links_of(host)) for host in up))
        if took_s == math.inf and _is_equal(up):
            took_s = world.now_s - began_s
    assert took_s < SETTLE_S, f"the write did not reach all survivors within {SETTLE_S:g} s"
    return Loss(most, took_s)


def measure(world: World, *, warm: int = WARM, counted: int = COUNTED) -> Spread:
    """
    Write entries one at a time on random hosts, and measure their broadcast.

    Raises:
        AssertionError: An entry did not reach all hosts.
    """
    # Seed by the time, so that a second call does not create the same tasks.
    random = Random(world.now_us)
    up = world.up
    counter = _TransmissionCounter(world)
    hops = []
    took_ms = []
    for number in range(warm + counted):
        if number == warm:
            world.watch.add(counter)
        counter.hops, began_s = 0, world.now_s
        writer = random.choice(up)
        root = writer.running.replica.store.root
        world.submit(writer, Create(root, "task", nonce=random.randbytes(16)))
        world.run(until_s=began_s + 0.001)
        assert world.run_until(lambda: _is_equal(up), within_s=ENTRY_S, step_s=0.01), (
            f"a log entry did not reach all hosts within {ENTRY_S:g} s"
        )
        took_ms.append(round((world.now_s - began_s) * 1000))
        # Include the redundant announcements, requests and copies that follow.
        world.run(until_s=began_s + ENTRY_S)
        hops.append(counter.hops)
    world.watch.remove(counter)
    links = [len(links_of(host)) for host in up]
    return Spread(
        hosts=len(up),
        links_mean=sum(links) / len(up),
        links_most=max(links),
        copies=counter.entries / counter.received,
        hops_mean=sum(hops[warm:]) / counted,
        hops_most=max(hops[warm:]),
        took_ms=sum(took_ms[warm:]) / counted,
        took_ms_most=max(took_ms[warm:]),
    )


def _is_equal(hosts: Sequence[Host]) -> bool:
    first = hosts[0].running.replica.port.roots()
    return all(host.running.replica.port.roots() == first for host in hosts)


def main() -> None:
    """Print the broadcast metrics of a simulated mesh, before and after half of its hosts die."""
    parser = argparse.ArgumentParser(
        description="Measure how writes are broadcast in a large simulated mesh."
    )
    parser.add_argument("--nodes", type=int, default=200, help="number of simulated machines")
    parser.add_argument(
        "--regions", type=int, default=8, help="number of regions to spread them over"
    )
    parser.add_argument("--full", action="store_true", help="connect every pair of machines")
    args = parser.parse_args()
    world = large_world(args.nodes, args.regions, is_full=args.full)
    print(measure(world), flush=True)
    loss = lose_half(world)
    print(
        f"half of the hosts die: the rest converge after {loss.converged_s:.1f} s, "
        f"with at most {loss.links_most} connections each",
        flush=True,
    )
    print("among the survivors:", measure(world), flush=True)


if __name__ == "__main__":
    main()
