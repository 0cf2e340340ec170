"""Work sharing between regions: idle EU agents help US-East."""

from __future__ import annotations

import re

import pytest
from attrs import evolve

from simulations.command import format_result
from simulations.run import Plan, attempt, simulate
from simulations.scenarios import plan_of
from simulations.strike import SECOND_US, Strike
from tests.tiers import tiered


def small(name: str) -> Plan:
    """Return the scenario's run parameters with a tenth of the agents and tasks."""
    plan = plan_of(name, nodes=3)
    tasks = (("us-east", 15), ("us-west", 10))
    return evolve(plan, load=evolve(plan.load, regional_agents=10, tasks=tasks))


@pytest.mark.full
def test_an_idle_region_helps_and_the_work_finishes_sooner() -> None:
    helps, stays = simulate(small("eu_helps")), simulate(small("eu_stays_home"))
    assert helps.violations == stays.violations == ()
    home = {"us-east for us-east": 10, "us-west for us-west": 10}
    assert helps.worked == {**home, "eu for us-east": 5}
    assert stays.worked == {**home, "us-east for us-east": 15}
    assert helps.makespan_s is not None
    assert stays.makespan_s is not None
    assert helps.makespan_s < 0.7 * stays.makespan_s


#: Partition times, from the moment when all agents claim until the last task is running.
CUTS_MS = (*range(30_000, 30_300, 30), *range(30_500, 110_500, 8_000))


@pytest.mark.parametrize("at_ms", tiered(CUTS_MS, quick=0, full=5))
def test_partition_costs_at_most_one_extra_start_and_loses_no_task(at_ms: int) -> None:
    cut = Strike(at_ms * 1_000, 90 * SECOND_US, "halves", (2,))
    plan = small("eu_helps")
    load = evolve(plan.load, regional_agents=4, tasks=(("us-east", 8), ("us-west", 4)), work_s=40.0)
    result = simulate(evolve(plan, minutes=5.0, strikes=(cut,), load=load))
    assert result.violations == ()
    assert result.begun_most <= 2
    assert sum(result.worked.values()) == 12


@pytest.mark.full
def test_all_take_part_when_idle_agents_want_the_tasks_of_one_region() -> None:
    plan = plan_of("steal_race", nodes=3, minutes=3.0)
    load = evolve(plan.load, regional_agents=5, tasks=(("us-east", 20),))
    result = attempt(evolve(plan, load=load))
    assert result.violations == ()
    assert set(result.worked) == {f"{name} for us-east" for name in ("us-east", "us-west", "eu")}
    assert result.makespan_s is not None
    assert result.at_home_s is not None
    assert result.makespan_s < 0.5 * result.at_home_s


@pytest.mark.full
def test_a_simulation_reports_the_time_with_and_without_help() -> None:
    output = format_result(attempt(small("eu_helps")))
    assert "by region: eu for us-east 5, us-east for us-east 10, us-west for us-west 10;" in output
    helped, at_home = re.findall(r"all tasks done: ([\d.]+) s; .* regions: ([\d.]+) s", output)[0]
    assert float(helped) < 0.7 * float(at_home)


def confined(*strikes: Strike) -> Plan:
    plan = plan_of("borrowed_rights", minutes=5.0)
    load = evolve(
        plan.load, regional_agents=2, tasks=(("us-east", 16), ("us-west", 8)), work_s=40.0
    )
    return evolve(plan, strikes=strikes, load=load)


@pytest.mark.full
def test_a_confined_region_helps_only_the_swarm_that_has_opted_in() -> None:
    result = simulate(confined())
    assert result.violations == ()
    assert sum(result.worked.values()) == 24
    assert result.worked["eu for us-east"] >= 4
    assert result.worked["us-west for us-west"] == 8


@pytest.mark.full
def test_another_delegator_grants_the_right_while_the_founder_is_cut_off() -> None:
    result = simulate(confined(Strike(30_500_000, 240 * SECOND_US, "halves", (0,))))
    assert result.violations == ()
    assert result.worked["eu for us-east"] >= 4


@pytest.mark.full
def test_progress_stays_fresh_over_relays_and_converges_after_a_partition() -> None:
    cut = Strike(70 * SECOND_US, 40 * SECOND_US, "halves", (0, 1))
    plan = plan_of("steal_race", nodes=5, minutes=5.0)
    load = evolve(plan.load, regional_agents=2, tasks=(("us-east", 30),), work_s=80.0)
    assert simulate(evolve(plan, load=load, strikes=(cut,), overlay="tree")).violations == ()
