"""The seed tally resumes where it stopped and records each failure with its seed."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

import simulations.run
from simulations import tally
from simulations.world import World


def run(path: Path, most: int) -> Result:
    args = ["--file", str(path), "--most", str(most), "--nodes", "3", "--minutes", "0.1"]
    return CliRunner().invoke(tally.main, [*args, "--jobs", "1"])


@pytest.mark.full
def test_tally_resumes_where_it_stopped(tmp_path: Path) -> None:
    path = tmp_path / "seeds.json"
    for most, seeds in ((1, 1), (2, 3)):
        done = run(path, most)
        assert done.exit_code == 0, done.output
        saved = json.loads(path.read_text())
        assert saved["next_seed"] == seeds and saved["found"] == []
        assert tally.runs(saved) == tally.runs(saved, tally.source_digest()) == seeds


def test_a_crash_is_recorded_with_its_seed_and_stops_no_other_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = simulations.run.recover

    def recover(world: World) -> float:
        # No `assert`: pytest would describe the whole world.
        if world.seed == 0:
            raise AssertionError("not this one")
        return real(world)

    monkeypatch.setattr(simulations.run, "recover", recover)
    path = tmp_path / "seeds.json"
    done = run(path, 2)
    assert done.exit_code == 1
    assert "VIOLATION crash: AssertionError at test_tally.py:" in done.output
    saved = json.loads(path.read_text())
    assert saved["next_seed"] == 2 and tally.runs(saved) == 2
    (found,) = saved["found"]
    assert "--seed 0 " in found["command"] and "not this one" in found["said"][0]


def test_a_file_that_is_not_a_tally_is_left_alone(tmp_path: Path) -> None:
    path = tmp_path / "seeds.json"
    for text, message in (
        ("{", "not a JSON record"),
        ('{"schema_version": 99}', "another version"),
    ):
        path.write_text(text)
        done = run(path, 1)
        assert done.exit_code == 1 and message in done.output and str(path) in done.output
        assert path.read_text() == text
