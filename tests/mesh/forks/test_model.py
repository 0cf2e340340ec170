"""Exhaustive model check of small fork scenarios.

For every distribution and order of a forking author's entries, two replicas that synchronize
until quiescent have the same required set, validation results, roots and state. Cases that leave
both replicas with the same log in the same order are tried once.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import nullcontext
from itertools import permutations, product
from random import Random

import pytest

from tests.mesh.forks.network import HOSTS, ForkNetwork, by_seed, first, last, small_buffers
from tests.mesh.forks.scenes import SCENES, Scene
from tests.tiers import tiered

#: Cases per scenario in a short run, evenly sampled.
FEW = 25


def distributions(scene: Scene) -> Iterator[tuple[tuple[int, ...], tuple[int, ...]]]:
    """Yield which pieces each replica receives, in order; every piece reaches at least one."""
    for owners in product((1, 2, 3), repeat=len(scene.pieces)):
        first_pieces = [at for at, owner in enumerate(owners) if owner & 1]
        second_pieces = [at for at, owner in enumerate(owners) if owner & 2]
        # The second replica gets only two orders: what matters is each one's order, and the
        # overlap.
        for order in permutations(first_pieces):
            yield order, tuple(second_pieces)
            if len(second_pieces) > 1:
                yield order, tuple(reversed(second_pieces))


def stored_and_buffered(network: ForkNetwork) -> tuple[object, ...]:
    """Return the entries that each replica has stored, in order, and those it has buffered."""
    replicas = [host.engine.replica for host in network.hosts.values()]
    buffers = [(r.admission.deferred, r.admission.waiting) for r in replicas]
    waiting = [tuple(tuple(buffer.entries) for buffer in pair) for pair in buffers]
    return tuple(tuple(r.table.ids) for r in replicas), tuple(waiting)


def evenly(count: int) -> range:
    # Odd, so that both orders of the second replica come.
    return range(0, count, count // FEW | 1)


def run(make: Callable[[], Scene], choose: Callable[[int], Iterable[int]] = evenly) -> int:
    """Check the cases that *choose* picks, given their number; return how many were distinct."""
    scene = make()
    start = ForkNetwork(scene.mesh, scene.base)
    cases = list(distributions(scene))
    seen: set[object] = set()
    for number in choose(len(cases)):
        orders = cases[number]
        network = start.copy()
        for name, order in zip(HOSTS, orders, strict=False):
            for at in order:
                network.inject(name, scene.pieces[at])
        situation = (
            stored_and_buffered(network),
            tuple(tuple(sorted(piece_order)) for piece_order in orders),
        )
        if situation in seen:
            continue
        seen.add(situation)
        network.exchange((first, last, by_seed(number))[number % 3])
        network.check_against_oracle()
    return len(seen)


@pytest.mark.parametrize("make", tiered(SCENES, quick=0, full=4))
def test_replicas_converge_to_the_specified_state(make: Callable[[], Scene]) -> None:
    assert run(make) > FEW // 3


@pytest.mark.parametrize("make", tiered(SCENES, quick=0, full=4))
def test_replicas_with_full_buffers_converge(make: Callable[[], Scene]) -> None:
    with small_buffers():
        assert run(make) > FEW // 3


@pytest.mark.slow(shares=2)
@pytest.mark.parametrize("is_small", [False, True])
@pytest.mark.parametrize("make", SCENES)
def test_every_order(make: Callable[[], Scene], is_small: bool, share_s: float) -> None:
    """The cases come in a new order on every run, until all are checked or the time is used up."""
    end_s = time.monotonic() + share_s

    def shuffled(count: int) -> Iterator[int]:
        for number in Random(os.environ["MESH_SIM_SEED"]).sample(range(count), count):
            yield number
            if time.monotonic() > end_s:
                return

    with small_buffers() if is_small else nullcontext():
        assert run(make, shuffled)
