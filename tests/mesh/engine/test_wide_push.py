"""Broadcast between the engines of a large mesh, whose heartbeats have formed their trees."""

from __future__ import annotations

import pytest

from mesh.core.limits import ALL_PAIRS_MAX, BEAT_MS
from mesh.core.writes import SetRegister
from mesh.gossip.limits import GRAFT_MS, HAVE_INTERVAL_MS
from mesh.swarm.relays import Relays
from simulations.meters import Meters
from simulations.strike import SECOND_US
from simulations.world import World

pytestmark = pytest.mark.full


@pytest.fixture
def world() -> World:
    world = World(0, beat_ms=BEAT_MS)
    world.spawn(ALL_PAIRS_MAX + 4)
    world.run(until_s=world.now_s + BEAT_MS / 1000 + 3)
    return world


def all_write(world: World, *, within_ms: int) -> None:
    for host in world.up:
        world.submit(host, SetRegister(host.running.replica.store.root, 0, "x", world.now_us))
    world.run(until_s=world.now_s + within_ms / 1000)
    assert len({host.running.replica.port.roots() for host in world.up}) == 1


def test_first_entries_are_not_flooded(world: World) -> None:
    meters = Meters(world, every_us=SECOND_US)
    world.watch.add(meters)
    all_write(world, within_ms=40)
    assert meters.carried < 1.1 * meters.received


@pytest.mark.parametrize("flooding", [0, 10])
def test_trees_recover_from_a_silent_failure(world: World, flooding: int) -> None:
    for host in world.hosts[:flooding]:
        # Without heartbeat trees, a host follows the rules of release 0.5.0.
        host.running.broadcast._beat_trees = Relays()
    all_write(world, within_ms=100)
    world.hosts[-1].die(is_power_loss=True)
    all_write(world, within_ms=2 * (HAVE_INTERVAL_MS + GRAFT_MS))
