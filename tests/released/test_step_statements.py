"""What the page on steps says holds for tasks that pass from the last release to this version."""

import json
import os
import subprocess
import sys

import pytest

from tests.cli.machine import ROOT
from tests.released import step_statements
from tests.released.release import LATEST, release_environment

pytestmark = pytest.mark.timeout(600)


def run(version, folder, half):
    variables = {"PYTHONPATH": str(ROOT)} if version == "current" else release_environment(version)
    command = [sys.executable, "-P", step_statements.__file__, str(folder), half]
    return subprocess.check_output(command, env=os.environ | variables, cwd=folder, text=True)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        pytest.param(LATEST, "current", marks=pytest.mark.full),
        pytest.param("current", "current", marks=pytest.mark.slow),
        # This shows that the handlers expect what the release has done.
        pytest.param(LATEST, LATEST, marks=pytest.mark.slow),
    ],
)
def test_each_statement_holds(tmp_path, first, second):
    run(first, tmp_path, "begin")
    outcomes = json.loads(run(second, tmp_path, "resume"))
    broken = {}
    for name, (_, _, promised, fails) in step_statements.CASES.items():
        found, reason = outcomes[name]
        if (found, bool(reason)) != (promised, bool(fails)) or fails not in reason:
            broken[name] = (found, reason)
    assert not broken, json.dumps(broken, indent=1)
