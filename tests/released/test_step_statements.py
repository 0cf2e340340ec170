"""What the page on steps of 0.8.0 says holds for tasks that pass between it and this version."""

import json
import os
import subprocess
import sys

import pytest

from tests.cli.machine import ROOT
from tests.released import step_statements
from tests.released.release import release_environment

pytestmark = pytest.mark.timeout(600)


def run(version, folder, half):
    variables = {"PYTHONPATH": str(ROOT)} if version == "current" else release_environment(version)
    command = [sys.executable, "-P", step_statements.__file__, str(folder), half]
    return subprocess.check_output(command, env=os.environ | variables, cwd=folder, text=True)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        pytest.param("0.8.0", "current", marks=pytest.mark.full),
        pytest.param("current", "current", marks=pytest.mark.slow),
        # This shows that the handlers expect what the release has done.
        pytest.param("0.8.0", "0.8.0", marks=pytest.mark.slow),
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
    if second == "0.8.0":
        # That release has no stored order, so it raises the errors before the result is read.
        del broken["a_task_group_gets_its_results_and_errors"]
    assert not broken, json.dumps(broken, indent=1)
