"""Random histories with new seeds on every run; a failure reports its seed."""

from __future__ import annotations

import os

import pytest

from tests.mesh.consensus.histories import run
from tests.tiers import Campaign

pytestmark = pytest.mark.full


#: Histories of one quick run: a few seconds.
SEEDS = 6
#: The number of fault kinds. A hundred histories include all of them.
KINDS = 12


def first() -> int:
    # tests/conftest.py sets it, and prints it.
    return int(os.environ["MESH_SIM_SEED"])


@pytest.mark.parametrize("number", range(SEEDS))
def test_random_history_satisfies_all_invariants(number: int) -> None:
    result = run(first() + number)
    # The fault-free phase alone makes more requests than this.
    assert result.decided > 50 and result.answered > 50


@pytest.mark.slow
def test_many_histories_satisfy_all_invariants(campaign: Campaign) -> None:
    assert len({kind for seed in campaign(100) for kind in run(seed).strikes}) == KINDS
