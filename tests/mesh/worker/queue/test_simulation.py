"""The queue's invariants under faults, and its throughput in virtual time."""

from __future__ import annotations

import pytest

from mesh.worker.queue import turn
from tests.mesh.worker.queue.simulation import CHECK_S, Violation, World
from tests.tiers import tiered


def night(seed):
    world = World(seed, 1 + seed % 5, faulty=0.15, flaky=0.1, shared_file=0.3)
    world.start(world.strike(until_s=3_000))
    world.run(until_s=30_000)
    assert len(world.done) == world.tasks, f"seed {seed}: {world.queue}"
    assert sorted(task for task, _ in world.landed) == sorted(world.done)
    return world


@pytest.mark.parametrize("seed", tiered(range(60), quick=10))
def test_every_task_lands_once_checked_and_without_wrong_blame(seed):
    night(seed)


@pytest.mark.slow
def test_new_nights(campaign):
    for seed in campaign():
        night(seed)


def without_a_second_run(monkeypatch):
    monkeypatch.setattr(turn, "RUNS_MAX", 1)


def without_a_run_on_the_target(monkeypatch):
    check = turn.Turn._check
    monkeypatch.setattr(
        turn.Turn,
        "_check",
        lambda self, tree, *, on_target: (
            turn.Return(is_conflict=False) if on_target else check(self, tree, on_target=False)
        ),
    )


def trusting_the_prediction(monkeypatch):
    on_merge = turn.Turn._on_merge
    monkeypatch.setattr(
        turn.Turn,
        "_on_merge",
        lambda self, merged, now_s: (
            turn.Push(is_flaky=False)
            if self._until_s and merged.tree and not merged.is_predicted
            else on_merge(self, merged, now_s)
        ),
    )


@pytest.mark.parametrize(
    "bug", [without_a_second_run, without_a_run_on_the_target, trusting_the_prediction]
)
def test_the_simulation_finds_a_seeded_bug(bug, monkeypatch):
    bug(monkeypatch)
    with pytest.raises(Violation):
        for seed in range(20):
            night(seed)


@pytest.mark.parametrize("landers", [3, 8])
def test_throughput_grows_with_the_landers(landers):
    world = World(0, landers, tasks=48)
    world.run(until_s=30_000)
    assert world.checks == len(world.done) == 48
    assert 48 / (world.now_s / CHECK_S) >= 0.7 * landers


def test_a_faulty_delivery_wastes_three_checks_and_one_of_each_other_lander():
    world = World(0, 3, tasks=100, faulty=0.05)
    world.run(until_s=60_000)
    assert len(world.done) == 100 and world.returns["check"]
    assert world.checks <= 100 + world.returns["check"] * (3 + 2)
