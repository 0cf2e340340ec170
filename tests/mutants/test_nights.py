"""The nights that must catch the seeded bugs of landing. Without a bug, they pass."""

from __future__ import annotations

import pytest

from tests.nights.night import Night
from tests.nights.seams import LOST_LANDING

KINDS = ["broken_target", "flaky", "full_disk", "offline", "power_cut", "push"]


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
