"""Nights of agents with steps and confirmations."""

from __future__ import annotations

from contextlib import suppress

import pytest

from tests.nights.swarm import agents, coordinators, orders
from tests.nights.swarm.agents import AgentsNight
from tests.nights.swarm.coordinators import PrunedNight
from tests.nights.world import Violation
from tests.tiers import tiered

pytestmark = [pytest.mark.integration, pytest.mark.timeout(900)]
#: Each invariant, with the faults that put it to the test.
KINDS = {
    "again": (agents.AGAIN, ["lost_machine"]),
    "yes": (agents.YES, []),
    "once": (agents.ONCE, []),
    "kept": (coordinators.KEPT, []),
}


@pytest.mark.parametrize("seed", tiered(range(20), quick=0, full=2))
def test_agents_resume_at_their_last_step_and_act_once_for_each_yes(seed, tmp_path):
    night = AgentsNight(seed, tmp_path).run()
    assert night.submitted == {batch.name for batch in night.batches}
    assert any(night.stored.values())


@pytest.mark.parametrize("seed", tiered(range(5), quick=0, full=1))
def test_coordinators_and_waits_outlast_daily_prunings(seed, tmp_path):
    night = PrunedNight(seed, tmp_path).run()
    assert night.returned == {"open", "failed"} and night.generation >= 2
    assert night.orders.returned == orders.TIMEOUTS_S.keys()


@pytest.mark.slow(shares=1)
def test_new_nights_with_daily_prunings(campaign, tmp_path):
    for seed in campaign():
        assert PrunedNight(seed, tmp_path / str(seed)).run().faults_left == 0


@pytest.mark.slow(shares=2)
def test_new_nights_of_agents(campaign, tmp_path):
    for seed in campaign():
        assert AgentsNight(seed, tmp_path / str(seed)).run().faults_left == 0


@pytest.mark.slow
@pytest.mark.timeout(3_600)  # Ten nights.
@pytest.mark.parametrize("name", KINDS)
def test_agents_keep(name, tmp_path):
    """Only the named invariant fails this test, so that each must catch its own seeded bug."""
    invariant, kinds = KINDS[name]
    for seed in range(10):
        night = (PrunedNight if name == "kept" else AgentsNight)(seed, tmp_path / str(seed), kinds)
        with suppress(Violation):
            night.run()
        assert not (night.violation or "").startswith(invariant), f"seed {seed}: {night.violation}"
