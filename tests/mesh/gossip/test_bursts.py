"""Only a busy node of a large mesh gathers, and a burst reaches every node in fewer commits."""

from __future__ import annotations

import pytest

from mesh.core.limits import ALL_PAIRS_MAX
from mesh.core.writes import Create
from mesh.gossip import bursts
from mesh.gossip.bursts import BURST_MS, BUSY_ENTRIES_PER_S, BUSY_PERIODS, Bursts
from simulations.watch import Watcher
from tests.mesh.swarm.simulated import Scene


@pytest.mark.parametrize("per_s", [BUSY_ENTRIES_PER_S - 1, BUSY_ENTRIES_PER_S])
def test_a_node_is_busy_while_enough_entries_come_each_second(per_s):
    meter, seen = Bursts(), []
    for number in range((BUSY_PERIODS + 2) * per_s):
        meter.note_pushed(1, now_ms := 1_000 * number // per_s)
        seen.append(meter.is_busy(now_ms))
    assert set(seen[BUSY_PERIODS * per_s :]) == {per_s >= BUSY_ENTRIES_PER_S}
    assert not meter.is_busy(1_000 * (BUSY_PERIODS + 3))


@pytest.mark.parametrize(
    ("seconds", "is_busy"), [((0, 1, 2), True), ((0, 1), False), ((0, 1, 3, 4), False)]
)
def test_only_a_lasting_load_makes_a_node_busy(seconds, is_busy):
    meter = Bursts()
    for second in seconds:
        meter.note_pushed(10 * BUSY_ENTRIES_PER_S, 1_000 * second)
    assert meter.is_busy(1_000 * seconds[-1]) == is_busy


class Commits(Watcher):
    def __init__(self, host):
        self.host, self.count = host, 0

    def committed(self, host, _):
        self.count += host is self.host


@pytest.mark.full
@pytest.mark.parametrize(
    ("hosts", "is_busy"), [(ALL_PAIRS_MAX + 1, True), (ALL_PAIRS_MAX + 1, False), (6, True)]
)
def test_a_follower_behind_a_hub_gets_all_entries_and_commits_a_burst_at_once(
    monkeypatch, hosts, is_busy
):
    monkeypatch.setattr(bursts, "BUSY_ENTRIES_PER_S", 20 if is_busy else 60)
    monkeypatch.setattr(bursts, "BUSY_PERIODS", 1)
    scene = Scene.of(hosts, latency_ms=5, edges=[(0, number) for number in range(1, hosts)])
    world = scene.world
    follower, *writers = world.hosts[1:5]
    root = follower.running.replica.store.root
    commits = Commits(follower)
    for number in range(100):
        if number == 50:
            world.watch.add(commits)
        world.submit(writers[number % 3], Create(root, "task", shared_key=b"burst %d" % number))
        scene.run(0.02)
    assert (commits.count <= 1_000 / BURST_MS + 1) == (is_busy and hosts > ALL_PAIRS_MAX)
    # Two hops, each of which may have gathered.
    scene.run(2 * BURST_MS / 1_000 + 0.05)
    assert len({host.running.replica.state_hash() for host in world.hosts}) == 1
