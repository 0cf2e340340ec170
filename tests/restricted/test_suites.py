"""The suites of regions, shares, workers and apps hold when their nodes have only one subtree."""

import subprocess
import sys

import pytest

from tests.acceptance.machine import REPOSITORY

pytestmark = [pytest.mark.integration, pytest.mark.timeout(3_600)]

SAMPLE = (
    "tests/regions/test_connected.py::test_no_task_is_left_to_a_worker_that_has_paused_itself",
    "tests/regions/test_apart.py::test_a_side_takes_its_oldest_tasks_first",
    "tests/apps/test_limits.py::test_the_latest_start_decides_the_limit",
)
#: Those whose work lies in the swarm that the plugin knows.
SUITES = (
    *(f"tests/regions/test_{it}.py" for it in ("connected", "apart")),
    *(
        f"tests/apps/test_{it}.py"
        for it in ("cancelled_shop", "declarations", "exemption", "families", "limits")
    ),
)


def run_restricted(*tests):
    command = (sys.executable, "-m", "pytest", "-q", "-p", "tests.restricted.plugin", *tests)
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-5_000:]


@pytest.mark.full
def test_a_sample_holds():
    run_restricted(*SAMPLE)


@pytest.mark.slow
@pytest.mark.parametrize("suite", SUITES)
def test_a_whole_suite_holds(suite):
    run_restricted("-m", "not slow", suite)
