"""Every invariant holds under random faults while all buffered writes are held."""

import os

import pytest
from attrs import evolve

from simulations.run import simulate
from simulations.scenarios import plan_of
from simulations.watch import Watcher
from tests.simulations.encrypted import Encryption
from tests.tiers import SEED

#: The scenario, and whether the mesh is encrypted. That adds joins and revocations.
CASES = [("everything", False), ("pruning", False), ("everything", True), ("pruning", True)]


class Held(Watcher):
    steps = 0

    def stepped(self, host, _inputs, _effects):
        self.steps += bool(host.running.replica.pending.held)


def check(seed):
    scenario, is_encrypted = CASES[seed % len(CASES)]
    plan = plan_of(scenario, seed=seed)
    plan = evolve(plan, nodes=4, minutes=1.0, load=evolve(plan.load, holds=True))
    held = Held()
    watchers = [lambda _: held]
    if is_encrypted:
        watchers.append(lambda world: Encryption(world, plan.minutes))
    result = simulate(plan, watchers=watchers)
    assert not result.violations, f"{SEED}={seed}"
    assert held.steps
    return result


@pytest.mark.full
@pytest.mark.parametrize("number", range(len(CASES)))
def test_holding_breaks_no_invariant(number):
    check(int(os.environ[SEED]) + number)


@pytest.mark.slow
def test_new_seeds(campaign):
    for seed in campaign():
        check(seed)
