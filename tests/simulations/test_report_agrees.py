"""A report's title, figures and charts say the same."""

import pytest
from attrs import evolve

from simulations.report import writing
from simulations.report.writing import measure
from simulations.run import Plan, simulate
from simulations.scenarios import plan_of
from simulations.workload import Load


def plan_with(*strikes):
    return Plan("calm", nodes=3, minutes=0.5, strike_specs=strikes, load=Load(intruders=0))


@pytest.mark.full
@pytest.mark.parametrize(
    "strike",
    [
        "halves from 5s for 25s",
        *(f"step ({ms}) at 0 from 5s for 20s" for ms in (120_000, 3_600_000)),
    ],
)
def test_the_title_and_the_convergence_figure_match_the_run(strike):
    measured = measure(plan_with(strike))
    result = measured.result
    data = writing.of_run(plan_with(strike), result, measured.meters)
    assert data["title"] == strike.split()[0] and not result.violations
    at_s, states = data["samples"]["at_s"], data["samples"]["states"]
    last_apart_s = max(at for at, count in zip(at_s, states, strict=True) if count > 1)
    converged_s = result.healed_s + result.converged_after_s - result.skipped_s
    assert converged_s - 10 < last_apart_s <= converged_s
    assert (result.skipped_s > 0) == ("3600000" in strike)


@pytest.mark.full
def test_a_task_scenario_counts_outcomes_by_region():
    result = simulate(plan_of("region_loss", nodes=3))
    completed = {region: counts["completed"] for region, counts in result.tasks.items()}
    assert len(completed) > 1 and sum(completed.values()) == sum(result.worked.values())
    assert sum(counts["duplicates"] for counts in result.tasks.values()) <= result.begun_again


@pytest.mark.full
def test_partitions_cause_duplicates_and_takeovers():
    """Here a host also receives a reopening before the result that it cites."""
    plan = plan_of("partition_during_claim", nodes=4, minutes=6)
    result = simulate(evolve(plan, regions=("eu", "us-east"), latency="wan"))
    assert not result.violations and set(result.tasks) == {"eu", "us-east"}
    for name in ("completed", "duplicates", "takeovers"):
        assert sum(counts[name] for counts in result.tasks.values()) > 0
