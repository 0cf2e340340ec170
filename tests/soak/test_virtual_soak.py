"""The soak in virtual time. Each seed has a process, since a run leaves threads behind."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.acceptance.machine import REPOSITORY
from tests.judging.history import History
from tests.judging.ledger import read_ledger

SHAPES = ("lan", "lan", "hub")
SHORT = ("--duration", "45", "--pace", "0.4", "--gap", "12")
#: Each day has about ten tasks, a few faults and a pruning.
DAILY = ("--duration", "70", "--pace", "0.18", "--lanes", "1")


def soak(folder, seed, *options):
    out = folder / str(seed)
    words = ["--virtual", "--seed", str(seed), "--shape", SHAPES[seed % len(SHAPES)], *options]
    command = (sys.executable, "-m", "tests.soak", *words, "--out", out)
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
    repeat = f"Repeat it with: python -m tests.soak {' '.join(words)}"
    assert done.returncode == 0, f"{done.stdout}{done.stderr}\n{repeat}"
    history = History(read_ledger(out))
    assert history.faults and history["result"]
    return history


@pytest.mark.full
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", [1, 2])
def test_a_short_seed_has_no_violation(tmp_path, seed):
    soak(tmp_path, seed, *SHORT)


@pytest.mark.slow
def test_new_seeds_have_no_violation(tmp_path, campaign):
    for seed in campaign():
        soak(tmp_path, seed, "--duration", "180", "--pace", "0.5")


@pytest.mark.slow
def test_new_weeks_have_no_violation(tmp_path, campaign):
    for seed in campaign():
        history = soak(tmp_path, seed, "--days", "7", *DAILY)
        assert history["finished"][0]["t"] - history["begin"][0]["t"] > 6 * 86_400
