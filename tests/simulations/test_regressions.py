"""Plans that once found a violation now pass, under any hash ordering."""

import subprocess
import sys
from pathlib import Path

import pytest

from simulations.regressions import REGRESSIONS, Regression
from simulations.run import simulate

ROOT = Path(__file__).parent.parent.parent
SCRIPT = """
from simulations.regressions import REGRESSIONS
from simulations.run import simulate
for regression in REGRESSIONS:
    print(simulate(regression.plan).trace_hash)
"""


@pytest.fixture(scope="module")
def other_process_hashes() -> list[str]:
    """Return the input hashes of all regression runs, from a process with another hash seed."""
    done = subprocess.run(
        [sys.executable, "-c", SCRIPT],
        cwd=ROOT,
        env={"PYTHONHASHSEED": "12345"},
        capture_output=True,
        text=True,
        check=True,
    )
    return done.stdout.split()


@pytest.mark.parametrize("number", range(len(REGRESSIONS)))
def test_regression_plan_finds_no_violation(number: int, other_process_hashes: list[str]) -> None:
    regression: Regression = REGRESSIONS[number]
    result = simulate(regression.plan)
    assert result.violations == (), regression.found
    assert result.trace_hash == other_process_hashes[number]
