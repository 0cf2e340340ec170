"""The nights that must catch the seeded bugs of landing and swarms. Without a bug, they pass."""

from __future__ import annotations

from contextlib import suppress

import pytest
from attrs import evolve

from tests.nights.night import Night
from tests.nights.seams import LOST_LANDING
from tests.nights.swarm import invariants
from tests.nights.swarm.night import SwarmNight
from tests.nights.world import Violation

KINDS = ["broken_target", "flaky", "full_disk", "offline", "power_cut", "push"]
#: Each invariant of a swarm, with the faults that put it to the test.
SWARM_KINDS = {
    "recorded": (invariants.RECORDED, ["lost_machine"]),
    "alone": (invariants.ALONE, ["reopening"]),
    "cause": (invariants.CAUSE, []),
    "cost": (invariants.COST, ["brake"]),
    "stop": (invariants.STOP, ["brake"]),
    "sound": (invariants.SOUND, ["wrong_key"]),
    "takeover": (invariants.TAKEOVER, ["lost_machine"]),
    "wait": (invariants.WAIT, []),
}


def with_a_costly_task(batch):
    """Few seeds draw a task that is costly for long, beside cheap work and within its budget."""
    plain = evolve(batch.inputs[0], quirk=None, has_retries=True)
    costly = evolve(plain, name="x0", steps=(1,) * 30)
    cheap = evolve(plain, name="x1", steps=(40,))
    return evolve(batch, region="", limit=40, inputs=(costly, cheap))


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("kind", KINDS)
def test_nights_with_one_fault(kind, tmp_path):
    for seed in range(4):
        (folder := tmp_path / str(seed)).mkdir()
        assert Night(seed, folder, [kind], route="push", protect=True).run().faults_left == 0


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_nights_that_lose_replies_to_landings(tmp_path):
    """Most pushes are of branches, so the fault must last all night to strike a landing."""
    traces = []
    for seed in range(4):
        (folder := tmp_path / str(seed)).mkdir()
        night = Night(seed, folder, ["lost_push"], route="push", protect=True)
        night.faults = [(at_s, kind, 3_600) for at_s, kind, _ in night.faults]
        assert night.run().faults_left == 0
        traces += night.trace
    assert any(line.endswith(LOST_LANDING) for line in traces)


@pytest.mark.slow
@pytest.mark.timeout(3_600)  # Twenty nights.
@pytest.mark.parametrize("name", SWARM_KINDS)
def test_swarms_keep(name, tmp_path):
    """Only the named invariant fails this test, so that each must catch its own seeded bug."""
    invariant, kinds = SWARM_KINDS[name]
    for seed in range(20):
        night = SwarmNight(seed, tmp_path / str(seed), kinds)
        if name == "cause":
            night.batches = [with_a_costly_task(night.batches[0])]
        with suppress(Violation):
            night.run()
        assert not (night.violation or "").startswith(invariant), f"seed {seed}: {night.violation}"
