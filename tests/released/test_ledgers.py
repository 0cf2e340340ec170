"""No ledger that was right on the latest release has become wrong; see `ledgers/`."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.forked import ROOT
from tests.released.ledgers.days import DAYS
from tests.released.release import LATEST, release_source, release_tests
from tests.tiers import tiered

pytestmark = pytest.mark.timeout(900)

PROGRAMS = Path(__file__).parent / "ledgers"
BATCHES = 16
HANDLERS_PER_BATCH = 25


def faults_on(source, program, *arguments):
    """Run *program* with the product in *source*; return its faults by case."""
    path = os.pathsep.join(map(str, (release_tests(LATEST), source)))
    command = [sys.executable, "-P", PROGRAMS / program, *map(str, arguments)]
    return json.loads(subprocess.check_output(command, env=os.environ | {"PYTHONPATH": path}))


def new_faults(released, current):
    assert released.keys() == current.keys()
    # A case that was wrong already may go wrong in another way, such as by a refusal.
    return {case: faults for case, faults in current.items() if faults and not released[case]}


def test_only_a_ledger_that_was_right_counts():
    released = {"broken": [], "right": [], "fixed": ["a"], "otherwise wrong": ["a"]}
    current = {"broken": ["a"], "right": [], "fixed": [], "otherwise wrong": ["b"]}
    assert new_faults(released, current) == {"broken": ["a"]}


@pytest.mark.parametrize("batch", tiered(range(BATCHES), quick=0, full=1))
def test_generated_handlers(batch):
    program = ("handlers.py", batch, HANDLERS_PER_BATCH)
    released = faults_on(release_source(LATEST), *program)
    assert [] in released.values()
    assert new_faults(released, faults_on(ROOT, *program)) == {}


@pytest.mark.slow
@pytest.mark.parametrize("day", DAYS)
def test_a_providers_bad_day(day):
    released = faults_on(release_source(LATEST), "days.py", day)
    current = faults_on(ROOT, "days.py", day)
    assert set(current[day]) <= set(released[day])
