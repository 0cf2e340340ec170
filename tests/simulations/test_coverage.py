"""Fault-by-checker coverage: how it is counted, and that ineffective faults do not count."""

import pytest
from attrs import define

from simulations.checkers import CHECKERS, Checker
from simulations.coverage import Coverage, merged, undercovered
from simulations.run import Plan, simulate
from simulations.strike import SECOND_US, Strike
from simulations.workload import Load
from simulations.world import World


@define(eq=False)
class Counting(Checker):
    NAME = "counting"


def test_fault_is_covered_by_a_checker_that_runs_afterwards() -> None:
    checker = Counting(World(seed=1))
    coverage = Coverage([checker])
    checker.checks += 1
    coverage.fault_injected("kill")
    assert coverage.tally() == {}
    checker.checks += 5
    assert coverage.tally() == {"kill × counting": 1}
    coverage.fault_injected("kill")
    coverage.fault_injected("kill")
    assert coverage.tally() == {"kill × counting": 1}
    checker.checks += 1
    assert coverage.tally() == {"kill × counting": 2}


def test_tallies_are_summed_and_low_coverage_is_reported() -> None:
    total = merged([{"kill × counting": 2}, {"kill × counting": 3, "cut × counting": 1}])
    assert total == {"cut × counting": 1, "kill × counting": 5}
    found = undercovered(total, faults=["kill", "cut", "step"], checkers=["counting"], least=5)
    assert found == {"cut × counting": 1, "step × counting": 0}


@pytest.mark.full
def test_every_checker_runs_after_a_kill() -> None:
    strike = Strike(20 * SECOND_US, 5 * SECOND_US, "kill", (1,))
    load = Load(agents=3, work_s=5.0)
    result = simulate(Plan(seed=4, nodes=4, minutes=1, strikes=(strike,), load=load))
    assert result.violations == ()
    assert undercovered(result.checks, faults=["kill"], checkers=CHECKERS, least=1) == {}


def test_run_with_only_ineffective_faults_fails() -> None:
    # The fault names no host.
    strike = Strike(SECOND_US, SECOND_US, "kill", ())
    result = simulate(Plan(seed=4, nodes=3, minutes=0.1, strikes=(strike,)))
    assert result.violations == ("coverage: all: no scheduled fault took effect (1 scheduled)",)
