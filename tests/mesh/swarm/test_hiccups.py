"""A node that loses its hub expects it back, for a limited time."""

from __future__ import annotations

import pytest

from mesh.core.limits import BEAT_MS
from mesh.swarm.confirmations import RIVAL_MS_MAX
from mesh.swarm.hiccups import RETURN_MS_MAX, WAIT_BEATS_MAX, WINDOW_BEATS
from tests.mesh.swarm.simulated import Scene

BEAT_S = BEAT_MS / 1000
#: A silent link has closed after this time.
CLOSED_S = 5.1


def star():
    return Scene.of(3, latency_ms=20, edges=[(0, 1), (0, 2)])


def has_hiccup(scene, number=1):
    host = scene.world.hosts[number]
    return host.running.machines.hiccups.current(host.now) is not None


def waited_s(scene, seconds):
    """Run the scene, and return for how long the first worker had a hiccup."""
    total_s = 0
    for _ in range(round(2 * seconds)):
        scene.run(0.5)
        total_s += 0.5 * has_hiccup(scene)
    return total_s


def test_workers_wait_four_heartbeats_for_a_hub_which_does_not_wait_itself():
    scene = star()
    scene.world.partition({0}, {1, 2})
    scene.run(CLOSED_S)
    assert [has_hiccup(scene, number) for number in range(3)] == [False, True, True]
    assert waited_s(scene, 6 * BEAT_S) == pytest.approx(WAIT_BEATS_MAX * BEAT_S, abs=1.5)


@pytest.mark.parametrize("is_staged", [False, True])
def test_a_mesh_in_which_all_were_linked_has_no_hiccup(is_staged):
    scene = Scene.of(3, latency_ms=20)
    if is_staged:
        scene.world.hosts[2].die(is_power_loss=False)
        scene.run(1)
    scene.world.partition({0, 2}, {1})
    assert waited_s(scene, 10) == 0


def test_a_second_hub_prevents_a_hiccup():
    scene = Scene.of(4, latency_ms=20, edges=[(0, 1), (0, 2), (3, 1), (3, 2)])
    scene.world.hosts[0].die(is_power_loss=True)
    assert waited_s(scene, 10) == 0


@pytest.mark.parametrize("returning", [{0, 1, 2}, {0, 1}])
def test_the_wait_ends_soon_after_the_link_returns(returning):
    scene = star()
    scene.world.partition({0}, {1, 2})
    scene.run(20)
    scene.world.heal()
    if 2 not in returning:
        scene.world.partition(returning, {2})
    worker = scene.world.hosts[1]
    assert scene.world.run_until(lambda: bool(worker.running.machines.beats.links), within_s=10)
    assert waited_s(scene, 10) <= RETURN_MS_MAX / 1000


def test_a_flapping_link_gets_one_allowance_in_forty_heartbeats():
    scene = star()
    total_s = 0
    for _ in range(4):
        scene.world.partition({0, 2}, {1})
        total_s += waited_s(scene, 2 * BEAT_S)
        scene.world.heal()
        total_s += waited_s(scene, 2 * BEAT_S)
    assert total_s == pytest.approx(WAIT_BEATS_MAX * BEAT_S, abs=2)
    scene.run(WINDOW_BEATS * BEAT_S)
    scene.world.partition({0, 2}, {1})
    scene.run(CLOSED_S)
    assert has_hiccup(scene)


def test_a_hub_that_keeps_its_link_but_does_not_answer_is_a_hiccup():
    scene = star()
    worker = scene.world.hosts[1]
    scene.confirmation_s(worker, scene.tasks[0])
    scene.world.network.conditions.slow_down([(1, 0)], 1_000 * (RIVAL_MS_MAX + 5_000))
    scene.claim(worker, scene.tasks[1])
    scene.run(RIVAL_MS_MAX / 1000 + 0.1)
    assert worker.running.machines.beats.links
    assert has_hiccup(scene)
    scene.run(5 + RETURN_MS_MAX / 1000)
    assert not has_hiccup(scene)


@pytest.mark.parametrize("is_heard", [True, False])
def test_each_claim_waits_for_a_late_hub_while_that_is_heard(is_heard):
    scene = Scene.of(3, latency_ms=20, tasks=3, edges=[(0, 1), (0, 2)])
    worker = scene.world.hosts[1]
    scene.world.network.conditions.slow_down([(1, 0)] if is_heard else [(1, 0), (0, 1)], 10**9)
    scene.confirmation_s(worker, scene.tasks[0])
    for task in scene.tasks[1:]:
        scene.run(2 * BEAT_S)
        began_s, request = scene.world.now_s, scene.claim(worker, task)
        scene.run(RIVAL_MS_MAX / 1000 + 0.1)
        waited_s = scene.replies[request] - began_s
        assert waited_s >= RIVAL_MS_MAX / 1000 - 0.01 if is_heard else waited_s <= 2.1
