"""
Overlays: network topologies, defined by which peer addresses each host is given.

With `full`, hosts exchange addresses and every pair is connected, as in a real mesh of up to
sixteen nodes. With `chosen`, they also exchange addresses but select their peers, as in a larger
mesh. So they do with `hub`, but only the first host can be dialled. With the other overlays they
keep the connections that they are given.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from simulations.host import Host

Edges = list[tuple[int, int]]

#: Links of a host on a sparse overlay, on average. Source: HyParView's active view for 10,000 nodes
#: is 5, the mesh of Enes et al. (ICDE 2019) has 4.
DEGREE: Final = 4
#: The number of clusters, and of links between neighbouring clusters.
CLUSTERS: Final = 3
BRIDGES: Final = 2


def full(count: int, _random: Random) -> Edges:
    """Return the edges of a complete graph on *count* hosts."""
    return [(first, second) for first in range(count) for second in range(first)]


def sparse(count: int, random: Random, *, degree: int = DEGREE) -> Edges:
    """Return the edges of a ring of hosts, plus random chords up to a mean of *degree* per host."""
    edges = {(number, (number + 1) % count): None for number in range(count)} if count > 2 else {}
    edges = edges or dict.fromkeys(full(count, random))
    wanted = min(count * degree // 2, count * (count - 1) // 2)
    while len(edges) < wanted:
        first, second = random.randrange(count), random.randrange(count)
        if first != second and (first, second) not in edges and (second, first) not in edges:
            edges[first, second] = None
    return list(edges)


def tree(count: int, random: Random) -> Edges:
    """Return the edges of a random tree of hosts; losing any connection splits the graph."""
    return [(number, random.randrange(number)) for number in range(1, count)]


def clusters(count: int, random: Random) -> Edges:
    """Return the edges of a chain of fully connected host clusters, joined by a few bridges."""
    groups = [list(range(at, count, CLUSTERS)) for at in range(min(CLUSTERS, count))]
    edges = {
        (first, second): None
        for group in groups
        for first in group
        for second in group
        if second < first
    }
    for at in range(len(groups) - 1):
        for _ in range(BRIDGES):
            edges[random.choice(groups[at]), random.choice(groups[at + 1])] = None
    return list(edges)


def chosen(count: int, random: Random) -> Edges:
    """Return edges from each host to up to two earlier hosts, from which it discovers the rest."""
    drawn = [(first, random.randrange(first)) for first in range(1, count) for _ in range(2)]
    return list(dict.fromkeys(drawn))


def hub(count: int, _random: Random) -> Edges:
    """Return an edge from each other host to the first."""
    return [(number, 0) for number in range(1, count)]


OVERLAYS: Final[dict[str, Callable[[int, Random], Edges]]] = {
    "full": full,
    "sparse": sparse,
    "tree": tree,
    "clusters": clusters,
    "chosen": chosen,
    "hub": hub,
}
#: The overlay in which hosts select their own links, like real nodes.
CHOSEN: Final = "chosen"
#: The overlay in which they do so too, but can dial only the first host.
HUB: Final = "hub"
#: An overlay chosen by the seed. A full one costs as much as several others, and with few hosts
#: `chosen` becomes full too.
DRAWN: Final = "drawn"
_WEIGHTS: Final = (1, 4, 2, 3, 0, 0)


def edges_of(name: str, count: int, seed: int) -> Edges | None:
    """Return the host pairs to connect in the topology *name*; None if all pairs are connected."""
    random = Random(seed ^ 0x0E4A)
    if name == DRAWN:
        name = random.choices(list(OVERLAYS), _WEIGHTS)[0]
    return None if name == "full" else OVERLAYS[name](count, random)


def are_connected(hosts: Sequence[Host]) -> bool:
    """Whether *hosts* form a connected graph by themselves, going by configured addresses."""
    by_address = {host.address: host for host in hosts}
    near: dict[int, list[Host]] = {host.number: [] for host in hosts}
    for host in hosts:
        for address in host.hints:
            other = by_address.get(address)
            if other is not None:
                near[host.number].append(other)
                near[other.number].append(host)
    reached = {hosts[0].number}
    waiting = [hosts[0]]
    while waiting:
        for other in near[waiting.pop().number]:
            if other.number not in reached:
                reached.add(other.number)
                waiting.append(other)
    return len(reached) == len(hosts)
