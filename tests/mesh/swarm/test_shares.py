"""Machines that are apart keep their shares of a backlog, and idle ones rarely race for a task."""

from __future__ import annotations

from functools import partial

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from capability.ops import NS_PLAIN
from mesh.core.limits import BEAT_MS, HEARTBEAT_MS, KEEPALIVE_TIMEOUT_MS
from mesh.core.writes import SetRegister
from mesh.engine.claimants import SHARE_MS, Claimants
from mesh.features.agents.registry import profile_writes
from mesh.replica.transient import forget_write
from mesh.swarm.offers import Offers
from mesh.swarm.shares import Shares
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.system.node_profile import LEFT
from simulations.regional_work import WorkSharingLoad
from simulations.sharing import settled_world
from simulations.world import World
from tests.mesh.swarm.simulated import Scene
from tests.tiers import tiered


def worked_together(claimants, tasks=40):
    scene = Scene.of(3, latency_ms=1, tasks=tasks)
    for host, task in zip(scene.world.hosts[:claimants], scene.tasks, strict=False):
        scene.claim(host, task)
    scene.run(2)
    return scene


def restart_apart(scene):
    scene.run(2)
    scene.world.partition()
    for host in scene.world.hosts:
        host.die()
        host.start()
    scene.run(2)


def in_order(host):
    return list(Backlog(host.running.replica.store).search.ready(host.now.wall_ms))


def picks(host, later_ms=0):
    """Return the order in which a host would take all ready tasks."""
    replica, beats = host.running.replica, host.running.machines.beats
    backlog, found = Backlog(replica.store), []
    now = evolve(host.now, wall_ms=host.now.wall_ms + later_ms)
    offers = Offers(beats, backlog, now, shares=partial(Claimants().shares, replica, beats, now))
    while task := offers.best(waited_ms=0, waits=True)[0]:
        backlog.promised.add(task)
        found.append(task)
    return found


def test_two_sides_meet_only_when_all_tasks_are_taken_whatever_their_speeds():
    restart_apart(scene := worked_together(2))
    first, second, _ = scene.world.hosts
    assert sorted(picks(first)) == sorted(in_order(first))
    assert picks(first) == picks(second)[::-1]


def test_the_sides_divide_the_backlog_as_soon_as_their_links_close():
    scene = worked_together(2, tasks=100)
    first, second, _ = scene.world.hosts
    scene.world.partition({0, 2}, {1})
    scene.run((KEEPALIVE_TIMEOUT_MS + HEARTBEAT_MS) / 1000)

    def shares(host):
        return Claimants().shares(host.running.replica, host.running.machines.beats, host.now)

    assert shares(first) == Shares((first.signer.public,), (second.signer.public,))
    assert shares(second) == Shares((second.signer.public,), (first.signer.public,))
    scene.world.heal()
    assert scene.world.run_until(lambda: shares(first) is shares(second) is None, within_s=15)


@pytest.mark.full
def test_a_short_partition_repeats_few_tasks(record_property):
    world = World(1, beat_ms=BEAT_MS)
    world.spawn(3)
    load = WorkSharingLoad(world, 4, {"": 600}, work_s=1.0)
    load.start()
    world.run(until_s=35)
    world.partition({0, 1}, {2})
    world.run(until_s=65)
    record_property("summary", f"{load.starts.restarts} of {len(load.starts.count)} done twice")
    assert len(load.starts.count) > 300
    assert load.starts.restarts < 0.02 * len(load.starts.count)


def test_a_share_lasts_for_days_and_then_lapses():
    restart_apart(scene := worked_together(2))
    host = scene.world.hosts[0]
    assert picks(host, SHARE_MS - 60_000) == picks(host) != in_order(host)
    assert picks(host, SHARE_MS) == in_order(host)


@given(st.lists(st.binary(min_size=1, max_size=2), min_size=2, max_size=6, unique=True), st.data())
def test_sides_that_disagree_on_the_other_members_neither_overlap_nor_strand_a_task(keys, data):
    """Dask 8411, Pachyderm 1787 and Coherence Incubator 163 arose from a change of members."""
    tasks, firsts = [bytes([n]) for n in range(200)], []
    for own, other in (keys[:2], keys[1::-1]):
        known = [key for key in keys[2:] if data.draw(st.booleans())]
        shares = Shares((own,), (other, *known))
        firsts.append(first := set(shares.next_tasks(tasks, bool)))
        rest = [task for task in tasks if task not in first]
        assert sorted(shares.next_tasks(rest, bool)) == rest
    assert firsts[0].isdisjoint(firsts[1])


def test_priority_comes_before_shares():
    scene = worked_together(3)
    for task in scene.tasks[-6:]:
        scene.world.submit(scene.world.hosts[0], SetRegister(task, NS_PLAIN, "priority", 0))
    restart_apart(scene)
    assert all(set(picks(host)[:6]) == set(scene.tasks[-6:]) for host in scene.world.hosts)


@pytest.mark.parametrize("other", ["only writes", "has left", "is forgotten"])
def test_a_node_without_rivals_keeps_the_order(other):
    scene = worked_together(1 if other == "only writes" else 2)
    first, second, _ = scene.world.hosts
    name = LEFT if other == "has left" else "note"
    scene.world.submit(second, *profile_writes(second.running.replica, name, 1, node_name="b"))
    if other == "is forgotten":
        scene.world.submit(first, forget_write(first.running.replica, second.signer.public))
    restart_apart(scene)
    assert picks(first) == in_order(first)


@pytest.mark.parametrize(
    "regions", tiered([("eu",), ("eu", "us-east", "us-west")], quick=0, full=1)
)
def test_three_machines_that_are_apart_for_eight_hours_repeat_few_tasks(regions, record_property):
    world = World(1, beat_ms=BEAT_MS)
    world.spawn(3, regions=regions)
    load = WorkSharingLoad(world, 1, {"eu": 900}, work_s=120.0)
    load.start()
    world.run(until_s=world.now_s + 300)
    world.partition()
    for hour in range(8):
        world.hosts[hour % 3].die()
        world.hosts[hour % 3].start()
        world.run(until_s=world.now_s + 3_600)
    record_property(
        "summary", f"{regions}: {load.starts.restarts} of {len(load.starts.count)} done twice"
    )
    assert load.shares.count > 650
    assert load.starts.restarts < 0.05 * len(load.starts.count)


@pytest.mark.parametrize("nodes", tiered([6, 30], quick=1))
@pytest.mark.parametrize("region", ["", "region 0"])
def test_one_task_among_idle_nodes_draws_two_claims_at_most(nodes, region):
    world = settled_world(nodes, seed=0)
    load = WorkSharingLoad(world, 1, {region: 1}, work_s=5.0)
    load.start()
    assert world.run_until(lambda: load.makespan_s is not None, within_s=40)
    assert load.lost.count <= 1
