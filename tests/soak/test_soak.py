"""A short soak with a fixed seed."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.acceptance.machine import REPOSITORY
from tests.acceptance.netns import skip_reason
from tests.judging.history import History
from tests.judging.ledger import read_ledger

pytestmark = [pytest.mark.netns, pytest.mark.slow, pytest.mark.timeout(1500)]


def test_a_short_soak_has_no_violation(tmp_path):
    if reason := skip_reason():
        pytest.skip(reason)
    out = tmp_path / "soak"
    options = ("--seed", "1", "--duration", "120", "--pace", "0.5", "--out", out)
    command = (sys.executable, "-m", "tests.soak", *options)
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    history = History(read_ledger(out))
    assert history.faults and history["result"]
