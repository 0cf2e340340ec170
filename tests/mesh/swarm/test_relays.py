"""How beats travel: by one way to each, and by another one when that ends."""

from __future__ import annotations

from collections import Counter

from attrs import define, field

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
    """Messages by class."""

    world: World
    count: Counter[type] = field(factory=Counter)

    def sent(self, host: Host, end: End, data: bytes) -> None:
        del host, end
        self.count[type(self.world.reading.message(data, size_max=len(data)))] += 1


def beating(nodes: int, edges: Edges | None = None) -> World:
    world = World(seed=3, beat_ms=BEAT_S * 1_000)
    world.spawn(nodes, edges=edges)
    world.run(until_s=6 * BEAT_S)
    return world


def unheard_s(world: World) -> float:
    """How long ago somebody has last heard of somebody, at most."""
    keys = [host.signer.public for host in world.up]
    beats = [(host.running.machines.beats, host.now) for host in world.up]
    return max(heard.last_heard_s(key, now) or 0.0 for heard, now in beats for key in keys)


def test_on_a_full_mesh_each_beat_comes_to_everybody_once() -> None:
    world = beating(12)
    world.watch.add(said := Said(world))
    world.run(until_s=world.now_s + 10 * BEAT_S)
    assert said.count[Beat] == 10 * 12 * 11
    assert said.count[Relay] == 0


def test_on_few_links_each_beat_comes_to_everybody_about_once() -> None:
    world = beating(8, RING)
    world.watch.add(said := Said(world))
    world.run(until_s=world.now_s + 10 * BEAT_S)
    assert said.count[Beat] <= 1.1 * 10 * 8 * 7
    assert unheard_s(world) <= BEAT_S + 1


def test_when_a_way_ends_beats_come_by_another_before_anybody_seems_silent() -> None:
    world = beating(8, RING)
    for one, two in RING[::3]:
        world.cut([(one, two), (two, one)])
        end_s = world.now_s + 4 * BEAT_S
        while world.now_s < end_s:
            world.run(until_s=world.now_s + 1)
            assert unheard_s(world) < MISSED_MIN * BEAT_S


def test_the_first_to_bring_a_beat_goes_on_and_others_are_asked_to_stop() -> None:
    relays = Relays()
    relays.came(1, A)
    relays.came_again(1, A, is_own=False, now_ms=0)
    relays.came_again(2, A, is_own=False, now_ms=0)
    assert list(relays.say((1, 2), GATHER_MS)) == [(2, Relay(wanted=False, authors=(A,)))]
    assert list(relays.say((1, 2), GATHER_MS)) == []


def test_the_authors_own_link_is_the_best() -> None:
    relays = Relays()
    relays.came(1, A)
    relays.came_again(2, A, is_own=True, now_ms=0)
    assert list(relays.say((1, 2), GATHER_MS)) == [(1, Relay(wanted=False, authors=(A,)))]


def test_who_asks_again_is_told_of_those_that_were_kept_from_it() -> None:
    relays = Relays()
    assert relays.asked(1, Relay(wanted=False, authors=(A,))) == []
    assert relays.spares(1, A)
    assert not relays.spares(1, B)
    assert relays.asked(1, Relay(wanted=True, authors=(A, B))) == [A]
    assert not relays.spares(1, A)


def test_when_a_way_ends_another_one_is_asked_and_all_if_there_is_none() -> None:
    relays = Relays()
    for author in (A, B):
        relays.came(1, author)
    relays.came_again(2, A, is_own=False, now_ms=0)
    assert list(relays.say((1, 2), GATHER_MS)) == [(2, Relay(wanted=False, authors=(A,)))]
    relays.closed(1)
    assert dict(relays.say((2, 3), GATHER_MS)) == {
        2: Relay(wanted=True, authors=(A, B)),
        3: Relay(wanted=True, authors=(B,)),
    }
    assert list(relays.say((2, 3), GATHER_MS)) == []


def test_a_beat_that_comes_is_missed_no_more() -> None:
    relays = Relays()
    relays.came(1, A)
    relays.closed(1)
    relays.came(2, A)
    assert list(relays.say((2,), GATHER_MS)) == []


def test_whose_way_ends_is_wanted_from_all_also_from_those_that_were_late() -> None:
    relays = Relays()
    relays.came(1, A)
    relays.came_again(2, A, is_own=False, now_ms=0)
    relays.closed(1)
    wanted = Relay(wanted=True, authors=(A,))
    assert list(relays.say((2, 3), GATHER_MS)) == [(2, wanted), (3, wanted)]


def test_who_repeats_the_last_beat_is_no_source_of_the_next() -> None:
    """It may wait for this node itself; then both would hear nothing more."""
    relays = Relays()
    relays.came(1, A)
    relays.closed(1)
    assert len(list(relays.say((2, 3), GATHER_MS))) == 2
    for link in (2, 3):
        relays.came_again(link, A, is_own=False, now_ms=GATHER_MS)
    assert list(relays.say((2, 3), 2 * GATHER_MS)) == []
