"""New tasks are dealt to idle agents, whatever their skills, regions and versions."""

from __future__ import annotations

import pytest
from attrs import evolve

from capability.ops import NS_PLAIN
from mesh.core.inputs import Idle
from mesh.core.writes import ReleaseTask, SetRegister
from mesh.swarm.head_starts import HeadStarts
from mesh.swarm.offers import Offers
from mesh.swarm.shares import weight
from mesh.worknode.backlog.backlog import Backlog
from simulations.regional_work import WorkSharingLoad
from tests.bench.width import burst
from tests.mesh.swarm.simulated import Scene


def idle_mesh(regions=("", "", "", "")):
    """Return four idle hosts in the order of their rank for the first of four tasks."""
    scene = Scene.of(4, latency_ms=1, tasks=4)
    hosts = sorted(scene.world.hosts, key=lambda it: weight(it.signer.public, scene.tasks[0]))
    for host, region in zip(hosts, regions, strict=True):
        host.running.machines.beats.region = region
        scene.world.deliver(host, Idle(1))
    scene.run(2)
    return scene, hosts


def looker(host, task):
    """Return a function by which an idle agent that can do only *task* looks for work."""
    backlog, beats = Backlog(host.running.replica.store), host.running.machines.beats
    offers = Offers(beats, backlog, host.now, task.__eq__, head_starts=HeadStarts())
    return lambda: evolve(offers, now=host.now).best(waited_ms=1, waits=True)


def test_a_task_that_the_nodes_ahead_cannot_do_waits_for_one_head_start():
    scene, hosts = idle_mesh()
    look = looker(hosts[-1], scene.tasks[0])
    assert look() == (None, 0.4)
    scene.run(0.3)
    assert look() == (None, 0.1)
    scene.run(0.1)
    assert look() == (scene.tasks[0], 0)


def test_a_head_start_shrinks_when_the_nodes_ahead_take_other_tasks():
    scene, hosts = idle_mesh()
    look = looker(hosts[-1], scene.tasks[0])
    assert look() == (None, 0.4)
    for host, task in zip(hosts, scene.tasks[1:], strict=False):
        scene.claim(host, task)
    scene.run(0.15)
    assert look() == (scene.tasks[0], 0)


def test_a_released_task_is_dealt_again():
    scene, hosts = idle_mesh()
    look = looker(hosts[-1], scene.tasks[0])
    first = look()
    scene.claim(hosts[0], scene.tasks[0])
    scene.run(1)
    assert look() == (None, 0)
    scene.world.submit(hosts[0], ReleaseTask(scene.tasks[0]))
    scene.run(1)
    assert look() == first


def test_the_head_start_for_a_takeover_ends():
    scene, hosts = idle_mesh()
    scene.claim(hosts[0], scene.tasks[0])
    scene.run(1)
    hosts[0].die()
    scene.run(75)
    look = looker(hosts[-1], scene.tasks[0])
    task, pause_s = look()
    assert task is None
    scene.run(pause_s)
    assert look() == (scene.tasks[0], 0)


def test_nodes_of_another_region_get_no_head_start():
    scene, hosts = idle_mesh(("asia", "eu", "eu", "eu"))
    task = scene.tasks[0]
    scene.world.submit(hosts[0], SetRegister(task, NS_PLAIN, "region", "eu"))
    scene.run(1)
    assert [looker(host, task)()[0] for host in hosts] == [None, task, None, None]


@pytest.mark.full
def test_nodes_that_sleep_through_head_starts_work_beside_those_that_look(monkeypatch):
    """Nodes of 0.5.0 rank tasks by the same hash, and sleep."""
    current = WorkSharingLoad._offers

    def offers(load, host):
        found = current(load, host)
        return evolve(found, head_starts=None) if host.number % 2 else found

    monkeypatch.setattr(WorkSharingLoad, "_offers", offers)
    took_s, claims_per_task = burst(10, ("",))
    assert took_s < 2
    assert claims_per_task <= 1.3
