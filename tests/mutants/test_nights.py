"""The nights that must catch the seeded bugs of landing. Without a bug, they pass."""

from __future__ import annotations

import pytest

from tests.nights.night import Night

KINDS = ["broken_target", "flaky", "full_disk", "lost_push", "offline", "power_cut", "push"]


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("kind", KINDS)
def test_nights_with_one_fault(kind, tmp_path):
    for seed in range(4):
        (folder := tmp_path / str(seed)).mkdir()
        assert Night(seed, folder, [kind], route="push", protect=True).run().faults_left == 0
