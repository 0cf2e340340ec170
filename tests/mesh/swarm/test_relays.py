"""Heartbeat relaying: one route to each node, with failover."""

from __future__ import annotations

from collections import Counter

import pytest
from attrs import define, field

from mesh.core.limits import ALL_PAIRS_MAX
from mesh.swarm.heartbeats import MISSED_MIN, Beat
from mesh.swarm.relays import GATHER_MS, Relay, Relays
from simulations.host import Host
from simulations.overlay import Edges
from simulations.pipe import End
from simulations.watch import Watcher
from simulations.world import World

A, B = b"a" * 32, b"b" * 32
BEAT_S = 15
#: Each host is linked with the next two.
RING = [(n, (n + step) % 8) for n in range(8) for step in (1, 2)]


@define(eq=False)
class Said(Watcher):
    """Counts the sent messages by class."""

    world: World
    count: Counter[type] = field(factory=Counter)

    def sent(self, host: Host, end: End, data: bytes) -> None:
        del host, end
        self.count[type(self.world.decoder.message(data, size_max=len(data)))] += 1


def beating(nodes: int, edges: Edges | None = None) -> World:
    world = World(seed=3, beat_ms=BEAT_S * 1_000)
    world.spawn(nodes, edges=edges)
    world.run(until_s=6 * BEAT_S)
    return world


def unheard_s(world: World) -> float:
    """Return the longest time since any host last heard from any other."""
    keys = [host.signer.public for host in world.up]
    beats = [(host.running.machines.beats, host.now) for host in world.up]
    return max(heard.last_heard_s(key, now) or 0.0 for heard, now in beats for key in keys)


@pytest.mark.full
def test_full_mesh_delivers_each_heartbeat_once() -> None:
    world = beating(12)
    world.watch.add(said := Said(world))
    world.run(until_s=world.now_s + 10 * BEAT_S)
    assert said.count[Beat] == 10 * 12 * 11
    assert said.count[Relay] == 0


def test_sparse_mesh_delivers_each_heartbeat_about_once() -> None:
    world = beating(8, RING)
    world.watch.add(said := Said(world))
    world.run(until_s=world.now_s + 10 * BEAT_S)
    assert said.count[Beat] <= 1.1 * 10 * 8 * 7
    assert unheard_s(world) <= BEAT_S + 1


def test_route_fails_over_before_any_node_seems_unresponsive() -> None:
    world = beating(8, RING)
    for one, two in RING[::3]:
        world.cut([(one, two), (two, one)])
        end_s = world.now_s + 4 * BEAT_S
        while world.now_s < end_s:
            world.run(until_s=world.now_s + 1)
            assert unheard_s(world) < MISSED_MIN * BEAT_S


def test_first_relay_is_kept_and_others_are_asked_to_stop() -> None:
    relays = Relays()
    relays.on_first_arrival(1, A)
    relays.on_duplicate(1, A, is_own=False, now_ms=0)
    relays.on_duplicate(2, A, is_own=False, now_ms=0)
    assert list(relays.take_requests((1, 2), GATHER_MS)) == [(2, Relay(wanted=False, authors=(A,)))]
    assert list(relays.take_requests((1, 2), GATHER_MS)) == []


def test_authors_direct_link_is_preferred() -> None:
    relays = Relays()
    relays.on_first_arrival(1, A)
    relays.on_duplicate(2, A, is_own=True, now_ms=0)
    assert list(relays.take_requests((1, 2), GATHER_MS)) == [(1, Relay(wanted=False, authors=(A,)))]


def test_resubscribing_peer_gets_withheld_heartbeats() -> None:
    relays = Relays()
    assert relays.on_request(1, Relay(wanted=False, authors=(A,))) == []
    assert relays.is_pruned(1, A)
    assert not relays.is_pruned(1, B)
    assert relays.on_request(1, Relay(wanted=True, authors=(A, B))) == [A]
    assert not relays.is_pruned(1, A)


def test_lost_route_falls_back_to_another_or_to_all() -> None:
    relays = Relays()
    for author in (A, B):
        relays.on_first_arrival(1, author)
    relays.on_duplicate(2, A, is_own=False, now_ms=0)
    assert list(relays.take_requests((1, 2), GATHER_MS)) == [(2, Relay(wanted=False, authors=(A,)))]
    relays.closed(1)
    assert dict(relays.take_requests((2, 3), GATHER_MS)) == {
        2: Relay(wanted=True, authors=(A, B)),
        3: Relay(wanted=True, authors=(B,)),
    }
    assert list(relays.take_requests((2, 3), GATHER_MS)) == []


def among(nodes: int) -> Relays:
    """Return the state of a node that hears A on link 1, and all other nodes on link 2."""
    relays = Relays()
    relays.on_first_arrival(1, A)
    for number in range(nodes - 2):
        relays.on_first_arrival(2, bytes([number]) * 32)
    return relays


def test_new_link_is_pruned_at_once_only_in_a_small_mesh() -> None:
    assert A in among(ALL_PAIRS_MAX).opened(3, B).authors
    assert among(ALL_PAIRS_MAX + 1).opened(3, B) is None


@pytest.mark.parametrize(("nodes", "asked"), [(ALL_PAIRS_MAX, [2]), (ALL_PAIRS_MAX + 1, [2, 3])])
def test_fallback_is_used_only_in_a_small_mesh(nodes, asked) -> None:
    relays = among(nodes)
    relays.on_duplicate(2, A, is_own=False, now_ms=0)
    assert list(relays.take_requests((1, 2), GATHER_MS)) == [(2, Relay(wanted=False, authors=(A,)))]
    relays.closed(1)
    wanted = Relay(wanted=True, authors=(A,))
    assert dict(relays.take_requests((2, 3), GATHER_MS)) == dict.fromkeys(asked, wanted)


def test_received_heartbeat_is_no_longer_missing() -> None:
    relays = Relays()
    relays.on_first_arrival(1, A)
    relays.closed(1)
    relays.on_first_arrival(2, A)
    assert list(relays.take_requests((2,), GATHER_MS)) == []


def test_lost_route_is_requested_from_all_peers_including_slow_ones() -> None:
    relays = Relays()
    relays.on_first_arrival(1, A)
    relays.on_duplicate(2, A, is_own=False, now_ms=0)
    relays.closed(1)
    wanted = Relay(wanted=True, authors=(A,))
    assert list(relays.take_requests((2, 3), GATHER_MS)) == [(2, wanted), (3, wanted)]


def test_peer_repeating_the_last_heartbeat_is_not_a_source() -> None:
    """That peer may depend on this node, and then neither would get further heartbeats."""
    relays = Relays()
    relays.on_first_arrival(1, A)
    relays.closed(1)
    assert len(list(relays.take_requests((2, 3), GATHER_MS))) == 2
    for link in (2, 3):
        relays.on_duplicate(link, A, is_own=False, now_ms=GATHER_MS)
    assert list(relays.take_requests((2, 3), 2 * GATHER_MS)) == []
