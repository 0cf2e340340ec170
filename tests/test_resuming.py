"""An interrupted `make slow` resumes, and reports success only if every test has passed."""

import os
import subprocess
import sys

import pytest

from tests.cli.forked import ROOT
from tests.resuming import SLICES
from tests.turns import group_of

pytestmark = pytest.mark.integration

TESTS = """
import os, pathlib, pytest

@pytest.mark.parametrize("name", "abcd")
def test_case(name):
    with open("ran", "a") as file:
        file.write(name)
    assert name != os.environ.get("FAILS")
    if name == os.environ.get("INTERRUPTED"):
        raise KeyboardInterrupt
"""


@pytest.fixture
def run(tmp_path):
    """Return a function that runs four tests, and returns the exit code and those that ran."""
    (tmp_path / "test_cases.py").write_text(TESTS)
    (tmp_path / ".gitignore").write_text("*\n!changed\n")
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)

    def run(*options, **variables):
        (tmp_path / "ran").write_text("")
        command = [sys.executable, "-m", "pytest", "-p", "tests.resuming", "--resume=passed"]
        env = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        code = subprocess.call([*command, *options], cwd=tmp_path, env=env | variables)
        return code, "".join(sorted((tmp_path / "ran").read_text()))

    return run


def test_only_what_has_not_passed_runs_again_until_all_has(run):
    assert run(FAILS="a", INTERRUPTED="c") == (2, "abc")
    assert run("-p", "xdist", "-n2", FAILS="a") == (1, "acd")
    assert run() == (0, "a")
    assert run() == (0, "abcd")


def test_a_changed_source_starts_over_unless_that_is_declined(run, tmp_path):
    assert run(FAILS="b") == (1, "abcd")
    (tmp_path / "changed").touch()
    assert run("--resume-after-changes", FAILS="b") == (1, "b")
    (tmp_path / "changed").unlink()
    assert run() == (0, "abcd")


def test_slices_share_one_record_and_together_run_each_test_once(run):
    slices = {name: group_of(f"test_cases.py::test_case[{name}]", SLICES) + 1 for name in "abcd"}
    assert slices["c"] == slices["d"]
    assert run(f"--slice={slices['a']}") == (0, "a")
    assert run(f"--slice={slices['b']}", FAILS="b") == (1, "b")
    assert run(f"--slice={slices['a']}") == (0, "")
    assert run(f"--slice={slices['c']}") == (0, "cd")
    assert run() == (0, "b")
