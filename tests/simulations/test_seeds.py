"""A few random seeds on every test run; a failure prints its reproduction command."""

import os
from collections.abc import Callable

import pytest

from simulations.command import format_result
from simulations.run import Plan, simulate
from simulations.scenarios import plan_of
from simulations.shrink import command_of

#: Random seeds per test run, which take some tens of seconds.
SEEDS = 6


#: The scenarios with agents, each of which is run once.
AGENT_SCENARIOS = ("claim_race", "dead_agent", "zombie_returns", "partition_during_claim")


def plans() -> list[Plan]:
    first = int(os.environ["MESH_SIM_SEED"])
    drawn = [plan_of("hunt", seed=first + at, nodes=15, minutes=1) for at in range(SEEDS)]
    return drawn + [plan_of(name, seed=first, nodes=4, minutes=4) for name in AGENT_SCENARIOS]


# A seed with floods takes a minute of CPU time, on cores that other tests share.
@pytest.mark.timeout(600)
@pytest.mark.full
@pytest.mark.parametrize("number", range(SEEDS + len(AGENT_SCENARIOS)))
def test_random_seed_violates_no_invariant(
    number: int, record_property: Callable[[str, object], None]
) -> None:
    # tests/conftest.py sets MESH_SIM_SEED and prints the `summary` property.
    plan = plans()[number]
    result = simulate(plan)
    record_property("summary", format_result(result))
    assert not result.violations, f"{command_of(plan)}\n{result.violations}"
