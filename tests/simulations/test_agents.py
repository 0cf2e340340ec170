"""Failure detection by the engine's heartbeats, in virtual time."""

from __future__ import annotations

from mesh.core.limits import BEAT_MS
from simulations.agents import LEASE_MS
from simulations.host import Host
from simulations.world import World

MINUTE_S = 60.0


def beating(hosts: int) -> World:
    world = World(seed=7, beat_ms=BEAT_MS)
    world.spawn(hosts)
    world.run(until_s=2 * MINUTE_S)
    return world


def silent_to(host: Host, other: Host, lapses: int = 0) -> bool:
    beats = host.running.machines.beats
    return beats.silent(other.signer.public, lease_ms=LEASE_MS, lapses=lapses)


def silent_after_s(world: World, dead: Host, *, within_s: float) -> float:
    """Until the first of the others takes it for silent."""
    began_s = world.now_s
    others = [host for host in world.up if host is not dead]
    assert world.run_until(
        lambda: any(silent_to(host, dead) for host in others), within_s=within_s, step_s=1.0
    )
    return world.now_s - began_s


def test_dead_machine_is_detected_within_a_minute_if_two_remain() -> None:
    world = beating(3)
    world.hosts[2].die(is_power_loss=True)
    assert 30 <= silent_after_s(world, world.hosts[2], within_s=61) <= 60


def test_last_of_two_nodes_waits_longer_since_it_may_be_partitioned() -> None:
    world = beating(2)
    world.hosts[1].die(is_power_loss=True)
    assert 6 * MINUTE_S <= silent_after_s(world, world.hosts[1], within_s=400) <= 380


def test_a_host_back_from_a_long_outage_sees_no_expired_leases() -> None:
    world = beating(4)
    one, *others = world.hosts
    world.partition({0}, {1, 2, 3}, during=(world.now_s, world.now_s + 5 * MINUTE_S))
    one.pause()
    world.run(until_s=world.now_s + 4 * MINUTE_S)
    assert all(silent_to(other, one) for other in others)
    one.resume()
    for _ in range(120):
        world.run(until_s=world.now_s + 1)
        assert not any(silent_to(one, other) for other in others)
    assert not any(silent_to(other, one) for other in others)


def test_a_host_heard_by_one_neighbour_is_alive_to_all() -> None:
    world = World(seed=7, beat_ms=BEAT_MS)
    world.spawn(4, edges=[(0, 1), (1, 2), (2, 3)])
    world.run(until_s=5 * MINUTE_S)
    first, *_, last = world.hosts
    assert not silent_to(first, last)
    heard = first.running.machines.beats.last_beat(last.signer.public)
    assert heard is not None
    assert heard.author == last.signer.public
