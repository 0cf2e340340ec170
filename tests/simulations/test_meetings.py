"""Coverage of every fault kind by every checker, with a resumable count per source version."""

from pathlib import Path

import pytest

from simulations import meetings
from simulations.checkers import CHECKERS
from simulations.coverage import key
from simulations.faults import FAULTS
from simulations.meetings import (
    gather,
    load,
    plan_of_seed,
    table,
    uncovered,
)
from simulations.run import simulate
from simulations.tally import source_digest
from tests.tiers import Campaign


def test_every_fault_kind_is_injected_in_every_run() -> None:
    for seed in range(5):
        strikes = plan_of_seed(seed).strikes
        assert strikes is not None
        assert {strike.kind for strike in strikes} == set(FAULTS)
        assert list(strikes) == sorted(strikes, key=lambda strike: strike.at_us)


@pytest.mark.full
def test_count_resumes_where_it_stopped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(meetings, "MINUTES", 0.2)
    path = tmp_path / "slow" / "meetings.json"
    first = gather(path, most=1)
    assert first["next_seed"] == 1
    second = gather(path, most=1)
    assert second["next_seed"] == 2
    assert second["met"]["kill × bounds"] > first["met"]["kill × bounds"]
    assert second == load(path, source_digest())
    assert load(path, "another source")["next_seed"] == 0


def test_run_ends_at_full_coverage_or_on_a_violation(tmp_path: Path) -> None:
    path = tmp_path / "meetings.json"
    tally = load(path, source_digest())
    tally["met"] = {key(fault, name): 3 for fault in FAULTS for name in CHECKERS}
    assert uncovered(tally, 3) == {}
    assert len(uncovered(tally, 4)) == len(FAULTS) * len(CHECKERS)
    meetings.save(path, tally)
    assert gather(path, least=3) == tally
    tally["found"].append("seed 1: tree: n1: above itself")
    meetings.save(path, tally)
    assert gather(path, least=4) == tally
    del tally["met"]["kill × tree"]
    assert any(line.split() == ["kill", "0", "0", "tree"] for line in table(tally).splitlines())


@pytest.mark.slow(shares=2)
def test_runs_with_every_fault_kind_violate_no_invariant(campaign: Campaign) -> None:
    """`python -m simulations.meetings` continues until every pair is covered often."""
    for seed in campaign():
        assert simulate(plan_of_seed(seed)).violations == ()
