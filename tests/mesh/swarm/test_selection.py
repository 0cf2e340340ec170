"""Nodes with idle workers pick disjoint tasks; a node without competitors keeps the order."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.core.inputs import Idle
from mesh.swarm.offers import Offers
from mesh.worknode.backlog.backlog import Backlog
from simulations.host import Host
from tests.mesh.swarm.simulated import Scene


def picks(host: Host, count: int) -> list[WorknodeId]:
    """Return what *count* workers select before any claim has been replicated."""
    backlog, found = Backlog(host.running.replica.store), []
    for _ in range(count):
        offers = Offers(host.running.machines.beats, backlog, host.now)
        task, _ = offers.best(waited_ms=0, waits=True)
        assert task is not None
        backlog.promised.add(task)
        found.append(task)
    return found


def test_the_order_is_strict_while_no_other_node_has_workers() -> None:
    host = Scene.of(3, latency_ms=1, tasks=30).world.hosts[0]
    assert picks(host, 30) == list(
        Backlog(host.running.replica.store).search.ready(host.now.wall_ms)
    )


def test_nodes_with_idle_workers_pick_disjoint_tasks() -> None:
    scene = Scene.of(3, latency_ms=1, tasks=200)
    for host in scene.world.hosts:
        scene.world.deliver(host, Idle(33))
    scene.run(2)
    assert len({task for host in scene.world.hosts for task in picks(host, 33)}) == 99


def test_idle_nodes_leave_one_task_to_its_owner_and_a_busy_one_never_waits() -> None:
    scene = Scene.of(4, latency_ms=1, tasks=1)
    for host in scene.world.hosts:
        scene.world.deliver(host, Idle(1))
    scene.run(2)
    offers = [
        Offers(host.running.machines.beats, Backlog(host.running.replica.store), host.now)
        for host in scene.world.hosts
    ]
    first, second, *_, last = sorted(it.best(waited_ms=1, waits=True)[1] for it in offers)
    assert first == 0 < second < last < 1
    assert {it.best(waited_ms=0, waits=True) for it in offers} == {(scene.tasks[0], 0)}


def test_large_batches_stay_within_their_shares() -> None:
    """A Python loop counts as one idle agent, however many jobs it has."""
    scene = Scene.of(3, latency_ms=1, tasks=200)
    for host in scene.world.hosts:
        scene.world.deliver(host, Idle(1))
    scene.run(2)
    assert len({task for host in scene.world.hosts for task in picks(host, 33)}) == 99
