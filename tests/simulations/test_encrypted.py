"""Every invariant holds on an encrypted mesh, under all faults, and with restricted members."""

import os
from collections import Counter

import pytest

from simulations.run import simulate
from simulations.scenarios import plan_of
from tests.simulations.encrypted import Encryption, Guests

#: The cases that many seeds together must reach.
CASES = {"epochs", "late keys", "only route", "items compared"}
SCENARIOS = {"hunt": {"nodes": 5, "minutes": 1.5}, "pruning": {}}


def run(scenario, seed):
    """Return the violations of one run, and how often it reached each case."""
    plan, made = plan_of(scenario, seed=seed, **SCENARIOS[scenario]), []

    def encrypted(world):
        made.append(Encryption(world, plan.minutes))
        return made[0]

    def guests(world):
        return Guests(world, encryption=made[0])

    watchers = [encrypted, guests] if scenario == "pruning" else [encrypted]
    return simulate(plan, watchers=watchers, raises=False).violations, +made[0].reached


@pytest.mark.full
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_seed_violates_no_invariant(scenario):
    violations, reached = run(scenario, 1)
    assert violations == () and reached["epochs"]


@pytest.mark.slow
@pytest.mark.search
def test_many_fresh_seeds_hold_and_reach_every_case(record_property):
    first, reached = int(os.environ["MESH_SIM_SEED"]), Counter()
    for seed in range(first, first + int(os.environ.get("MESH_SIM_SEEDS", "50"))):
        for scenario in SCENARIOS:
            violations, cases = run(scenario, seed)
            assert not violations, f"{scenario}, MESH_SIM_SEED={seed}"
            reached += cases
    record_property("summary", dict(reached))
    assert reached.keys() >= CASES
