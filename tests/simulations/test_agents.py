"""Failure detection by the engine's heartbeats, in virtual time."""

from __future__ import annotations

from mesh.core.limits import BEAT_MS
from simulations.agents import LEASE_MS
from simulations.host import Host
from simulations.world import World

MINUTE_S = 60.0


def world_with_heartbeats(hosts: int) -> World:
    world = World(seed=7, beat_ms=BEAT_MS)
    world.spawn(hosts)
    world.run(until_s=2 * MINUTE_S)
    return world


def is_expired_for(host: Host, other: Host, takeovers: int = 0) -> bool:
    beats = host.running.machines.beats
    return beats.is_lease_expired(other.signer.public, lease_ms=LEASE_MS, takeovers=takeovers)


def detected_after_s(world: World, dead: Host, *, within_s: float) -> float:
    """Return the seconds until some other host considers the lease of *dead* expired."""
    began_s = world.now_s
    others = [host for host in world.up if host is not dead]
    assert world.run_until(
        lambda: any(is_expired_for(host, dead) for host in others), within_s=within_s, step_s=1.0
    )
    return world.now_s - began_s


def test_dead_machine_is_detected_within_a_minute_if_two_remain() -> None:
    world = world_with_heartbeats(3)
    world.hosts[2].die(is_power_loss=True)
    assert 30 <= detected_after_s(world, world.hosts[2], within_s=61) <= 60


def test_last_of_two_nodes_waits_longer_since_it_may_be_partitioned() -> None:
    world = world_with_heartbeats(2)
    world.hosts[1].die(is_power_loss=True)
    assert 6 * MINUTE_S <= detected_after_s(world, world.hosts[1], within_s=400) <= 380


def test_a_host_back_from_a_long_outage_sees_no_expired_leases() -> None:
    world = world_with_heartbeats(4)
    host, *others = world.hosts
    world.partition({0}, {1, 2, 3}, during=(world.now_s, world.now_s + 5 * MINUTE_S))
    host.pause()
    world.run(until_s=world.now_s + 4 * MINUTE_S)
    assert all(is_expired_for(other, host) for other in others)
    host.resume()
    for _ in range(120):
        world.run(until_s=world.now_s + 1)
        assert not any(is_expired_for(host, other) for other in others)
    assert not any(is_expired_for(other, host) for other in others)


def test_a_host_heard_by_one_neighbour_is_alive_to_all() -> None:
    world = World(seed=7, beat_ms=BEAT_MS)
    world.spawn(4, edges=[(0, 1), (1, 2), (2, 3)])
    world.run(until_s=5 * MINUTE_S)
    first, *_, last = world.hosts
    assert not is_expired_for(first, last)
    beat = first.running.machines.beats.last_beat(last.signer.public)
    assert beat is not None
    assert beat.author == last.signer.public


def test_last_of_two_nodes_waits_only_three_heartbeats_for_a_killed_process() -> None:
    world = world_with_heartbeats(2)
    world.hosts[1].die()
    assert 30 <= detected_after_s(world, world.hosts[1], within_s=61) <= 61


def test_a_reset_is_forgotten_once_the_peer_is_heard_again() -> None:
    world = world_with_heartbeats(2)
    world.network.reset(world.network.links(world.hosts[0])[0])
    world.run(until_s=world.now_s + 5)
    world.hosts[1].die(is_power_loss=True)
    assert detected_after_s(world, world.hosts[1], within_s=400) >= 6 * MINUTE_S
