"""A released node stays in sync with the records of landers and of repeated runs."""

import sys
from pathlib import Path

import pytest

from tests.mesh.worker.git.projects import ENVIRONMENT, clone, landed_titles, make_origin
from tests.released.mixed import converge, mixed_mesh
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]
MESH = Path(sys.executable).with_name("mesh")
SCRIPT = f"""
    touch $MESH_TASK_ID
    [ $MESH_TASK_TITLE = sub ] || {MESH} create sub --under $MESH_TASK_ID
"""


def test_a_released_lander_follows_one_that_has_ended(tmp_path):
    origin = make_origin(tmp_path)
    variables = {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache")}
    with mixed_mesh(tmp_path) as (new, old):

        def work(machine, name):
            words = ("work", "--until-empty", "--land", "main", "--", "sh", "-c", SCRIPT)
            done = machine.run(*words, cwd=clone(origin, name), **variables)
            assert done.returncode == 0, done
            converge(new, old)

        task = new.ok("create", "release")["id"]
        work(new, "clone-new")
        assert old.ok("show", task)["stage"] == "done"
        assert sorted(landed_titles(origin)) == ["release", "sub", "sub", "sub"]
        later = old.ok("create", "sub")["id"]
        work(old, "clone-old")
        wait_until(lambda: new.ok("show", later)["stage"] == "done")
        assert len(landed_titles(origin)) == 5
        assert all(check["ok"] for check in new.ok("health") if check["check"] == "tasks")
