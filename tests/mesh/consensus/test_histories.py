"""Random histories with new seeds on every run; a failure reports its seed."""

from __future__ import annotations

import os

import pytest

from tests.mesh.consensus.histories import run

#: Histories of one quick run: a few seconds.
SEEDS = 6
#: The number of fault kinds. A hundred histories include all of them.
KINDS = 12


def first() -> int:
    # tests/conftest.py draws it, and prints it.
    return int(os.environ["MESH_SIM_SEED"])


@pytest.mark.parametrize("number", range(SEEDS))
def test_random_history_satisfies_all_invariants(number: int) -> None:
    result = run(first() + number)
    # The fault-free phase alone makes more requests than this.
    assert result.decided > 50 and result.answered > 50


@pytest.mark.slow
@pytest.mark.parametrize("part", range(10))
def test_thousand_histories_satisfy_all_invariants(part: int) -> None:
    results = [run(first() + 100 * part + number) for number in range(100)]
    assert len({kind for result in results for kind in result.strikes}) == KINDS
