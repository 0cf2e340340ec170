"""The demo."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.machine import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


def demo(folder: Path, **variables: str) -> str:
    run = subprocess.run(
        [sys.executable, "-m", "cli.demo"],
        capture_output=True,
        text=True,
        cwd=ROOT,
        timeout=390,
        check=False,
        env={**os.environ, "TMPDIR": str(folder), **variables},
    )
    assert run.returncode == 0, run
    assert list(folder.iterdir()) == []
    return run.stdout


def test_the_demo_meets_a_rejection_a_conflict_a_kill_and_a_gap(
    tmp_path: Path,
) -> None:
    output = demo(tmp_path)
    for text in (
        "ohio has 18 results",
        "3 Public by rent",
        "SCRIPTED",
        "merge conflict with main in operators.py",
        "leftover numbers must be an error",
        "is killed",
        "not met: `6 3 +` gives 9",
        "met: All four operators work",
        "Ran 7 tests",
    ):
        assert text in output


def test_without_git_it_shares_a_backlog_and_says_why(tmp_path: Path) -> None:
    output = demo(tmp_path, PATH="/nonexistent")
    assert output.startswith("git is not installed") and "whether any ran twice" in output
