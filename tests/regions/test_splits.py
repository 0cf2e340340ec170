"""Drawn splits under `share_by=region`. `pytest -m '' tests/regions/test_splits.py` runs 50."""

import pytest

from tests.regions import splits
from tests.tiers import tiered

pytestmark = pytest.mark.full


@pytest.mark.parametrize("seed", tiered(range(50), quick=0, full=2))
def test_no_task_starts_on_both_sides_and_no_worker_idles_beside_its_own(seed, tmp_path):
    split = splits.run(seed, tmp_path)
    assert not split.problems
    assert len(split.begun_apart) >= 10
