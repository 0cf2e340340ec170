"""Memberships and their views."""

from __future__ import annotations

from random import Random

from mesh.core.inputs import Address, LinkOpened, Now
from mesh.gossip.membership import Membership
from mesh.gossip.targets import Target
from simulations.spread import links_of
from simulations.world import World

ME, LOW, HIGH = b"m" * 32, b"a" * 32, b"z" * 32
HERE: Address = ("10.0.0.1", 7001)
THERE: Address = ("10.0.0.2", 7001)


class Even(Random):
    """A random source that always returns 0.5, which removes jitter."""

    def random(self) -> float:
        return 0.5


def at(ms: int) -> Now:
    return Now(ms, 1_000_000 + ms)


def remembered(node: bytes, *addresses: Address, name: str = "") -> tuple[bytes, bytes]:
    target = Target(node, 0, name)
    for address in addresses:
        target.add(address)
    return node, target.encode()


def membership(*peers: tuple[bytes, bytes]) -> Membership:
    return Membership(ME, peers, Even())


def opened(
    link: int, peer: bytes, *, outbound: bool = False, address: Address | None = None
) -> LinkOpened:
    return LinkOpened(link, peer, outbound, address, b"h" * 32)


def address(index: int) -> Address:
    return (f"10.1.{index // 256}.{index % 256}", 7001)


def is_connected(world: World) -> bool:
    """Whether the running hosts form a connected graph."""
    by_key = {host.signer.public: host for host in world.up}
    reached: set[bytes] = set()
    todo = [next(iter(by_key))]
    while todo:
        here = todo.pop()
        if here in by_key and here not in reached:
            reached.add(here)
            todo += links_of(by_key[here])
    return len(reached) == len(by_key)
