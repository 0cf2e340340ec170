"""No load makes many more function calls than are stored for it."""

import os
import subprocess
import sys

import pytest

from tests.bench.call_counts import stored
from tests.cli.machine import ROOT


@pytest.mark.full
@pytest.mark.timeout(900)
@pytest.mark.skipif(sys.version_info[:2] != (3, 15), reason="the counts are those of Python 3.15")
def test_no_load_makes_more_calls_than_are_stored():
    variables = {name: it for name, it in os.environ.items() if not name.startswith("MESH_")}
    counted = subprocess.run(
        [sys.executable, "-m", "tests.bench.call_counts"],
        cwd=ROOT,
        env=variables | {"PYTHONHASHSEED": "0"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert counted.returncode == 0, counted.stdout + counted.stderr
    assert counted.stdout.count(" stored\n") == len(stored.read())


def test_storing_one_load_keeps_the_sums_of_the_others(tmp_path, monkeypatch):
    monkeypatch.setattr(stored, "PATH", tmp_path / "counts.csv")
    stored.write({"batch": {"a.py:often": 900.0, "a.py:rare": 8.0, "b.py:rare": 7.0}})
    stored.write(stored.read() | {"step": {"c.py:other": 50.0}})
    assert sum(stored.read()["batch"].values()) == 915


def test_a_growth_of_over_five_percent_fails_and_names_its_functions(tmp_path, monkeypatch):
    monkeypatch.setattr(stored, "PATH", tmp_path / "counts.csv")
    before = {"a.py:often": 900.0, "a.py:steady": 97.0, "a.py:rare": 3.0}
    stored.write({"batch": before})
    kept = stored.read()["batch"]
    assert not stored.is_too_many(before | {"a.py:often": 949}, kept)
    after = before | {"a.py:often": 911, "b.py:new": 40, "a.py:rare": 0}
    assert not stored.is_too_many(after, kept)
    after["b.py:new"] = 60
    assert stored.is_too_many(after, kept)
    assert stored.grown(after, kept) == [
        "     +60  b.py:new, now 60",
        "     +11  a.py:often, now 911",
    ]
