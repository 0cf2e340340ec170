"""A few random seeds on every test run; a failure prints its reproduction command."""

import os
from collections.abc import Callable

import pytest

from simulations.command import in_words
from simulations.run import Plan, simulate
from simulations.scenarios import plan_of
from simulations.shrink import command_of

#: Seeds of one run of the tests: some tens of seconds.
SEEDS = 6


#: What agents at work are asked, each with a seed of its own.
OF_AGENTS = ("claim_race", "dead_agent", "zombie_returns", "partition_during_claim")


def plans() -> list[Plan]:
    first = int(os.environ["MESH_SIM_SEED"])
    drawn = [plan_of("hunt", seed=first + at, nodes=15, minutes=1) for at in range(SEEDS)]
    return drawn + [plan_of(name, seed=first, nodes=4, minutes=4) for name in OF_AGENTS]


@pytest.mark.parametrize("number", range(SEEDS + len(OF_AGENTS)))
def test_random_seed_violates_no_invariant(
    number: int, record_property: Callable[[str, object], None]
) -> None:
    # Both names are those of tests/conftest.py, which draws the first seed and prints what is said.
    plan = plans()[number]
    result = simulate(plan)
    record_property("said", in_words(result))
    assert not result.violations, f"{command_of(plan)}\n{result.violations}"
