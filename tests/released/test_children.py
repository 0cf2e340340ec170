"""Parents that 0.12.0 has begun find their children, which that release has put into the app."""

import json
import os
import subprocess
import sys

import pytest

from tests.cli.machine import ROOT
from tests.released import fanning_out
from tests.released.release import release_environment

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]


def run(variables, folder, half):
    command = [sys.executable, "-P", fanning_out.__file__, str(folder), half]
    return subprocess.check_output(command, env=os.environ | variables, text=True)


def test_parents_find_their_children_after_the_upgrade_and_pay_nothing_twice(tmp_path):
    run(release_environment("0.12.0"), tmp_path, "begin")
    outcome = json.loads(run({"PYTHONPATH": str(ROOT)}, tmp_path, "resume"))

    names = {kind: "part" if kind == "restarted" else kind for kind in fanning_out.PARENTS}
    results = {kind: [f"{name} 1", f"{name} 2"] for kind, name in names.items()}
    # The stored `per_task` of $1.50 has let each family pay $2.
    assert outcome["results"] == results
    assert outcome["payments"] == sorted(name for pair in results.values() for name in pair)
    assert outcome["children"] == 2 * len(results)
    # That release has named no caller on a keyed child, and one parent has left the project.
    assert outcome["counted"] == 2 * 3
