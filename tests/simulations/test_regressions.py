"""Plans that once found a violation now pass, under any hash ordering."""

import subprocess
import sys
from pathlib import Path

import pytest

from simulations.run import simulate
from tests.simulations.regressions import REGRESSIONS, Regression
from tests.tiers import tiered

pytestmark = pytest.mark.full

ROOT = Path(__file__).parent.parent.parent
SCRIPT = """
from tests.simulations.regressions import REGRESSIONS
from simulations.run import simulate
print(simulate(REGRESSIONS[{number}].plan).trace_hash)
"""


def hash_in_another_process(number: int) -> str:
    """Return the input hash of a regression run, from a process with another hash seed."""
    done = subprocess.run(
        [sys.executable, "-c", SCRIPT.format(number=number)],
        cwd=ROOT,
        env={"PYTHONHASHSEED": "12345"},
        capture_output=True,
        text=True,
        check=True,
    )
    return done.stdout.strip()


@pytest.mark.parametrize("number", tiered(range(len(REGRESSIONS)), quick=0, full=3))
def test_regression_plan_finds_no_violation(number: int) -> None:
    regression: Regression = REGRESSIONS[number]
    result = simulate(regression.plan)
    assert result.violations == (), regression.found
    assert result.trace_hash == hash_in_another_process(number)
