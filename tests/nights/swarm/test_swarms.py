"""Nights of Python swarms. `make breaks` shows that each invariant catches its seeded bugs."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from mesh.api.sdk import state
from mesh.runs.pacer import Pacer
from tests.nights.swarm.draw import QUIRKS
from tests.nights.swarm.night import SwarmNight
from tests.nights.swarm.people import FAULTS
from tests.tiers import tiered

pytestmark = [pytest.mark.integration, pytest.mark.timeout(600)]


@pytest.mark.parametrize("seed", tiered(range(20), quick=1, full=3))
def test_a_swarm_keeps_its_promises_by_its_own_ledger(seed, tmp_path):
    night = SwarmNight(seed, tmp_path).run()
    assert night.submitted == {batch.name for batch in night.batches}
    assert night.ledger.charged(None) > 0


@pytest.mark.slow
def test_patience_spares_a_short_queue_that_meets_wrong_keys_and_a_rate_limit(
    tmp_path, monkeypatch
):
    # Without it, this night meets two limits of the manual: 16 open tasks are no backlog, and the
    # rate limit lets a task succeed every few seconds.
    monkeypatch.setattr(state, "Pacer", lambda jobs, **_: Pacer(jobs=jobs, patience_s=600))
    assert SwarmNight(81051, tmp_path).run().faults_left == 0


@pytest.mark.slow(shares=2)
def test_new_swarm_nights(campaign, tmp_path):
    for seed in campaign():
        assert SwarmNight(seed, tmp_path / str(seed)).run().faults_left == 0


def test_the_seeds_draw_every_kind_of_worker_input_and_fault(tmp_path):
    nights = [SwarmNight(seed, tmp_path) for seed in range(100)]
    workers = {(it.kind, it.jobs) for night in nights for it in night.workers}
    batches = [it for night in nights for it in night.batches]
    assert {kind for night in nights for _, kind, _ in night.faults} == set(FAULTS)
    assert {kind for kind, jobs in workers if jobs == 20} == {"async", "plain", "loops"}
    assert {it.quirk for batch in batches for it in batch.inputs} == {None, *QUIRKS}
    assert len({(it.way, bool(it.limit), bool(it.region)) for it in batches}) == 8


@pytest.mark.parametrize("seed", tiered(range(3), quick=0, full=1))
def test_a_swarm_night_replays_exactly_in_another_process(seed):
    def trace(hash_seed):
        printed = subprocess.run(
            [sys.executable, "-m", "tests.nights", "--swarm", str(seed)],
            cwd=Path(__file__).parents[3],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            check=True,
        )
        # The last two lines have the CPU time.
        return printed.stdout.splitlines()[:-2]

    first = trace("1")
    assert len(first) > 50
    assert trace("2") == first
