"""A current node and one of 0.4.0 race on tasks, land them together, and then stop writing."""

import time

import pytest

from tests.cli.machine import LOOPBACK_ONLY, RUN_S_MAX
from tests.mesh.worker.git.projects import ENVIRONMENT, clone, landed_titles, make_origin
from tests.released.mixed import converge, mixed_mesh, wait_for_silence

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(400)]


@pytest.mark.slow
def test_both_versions_land_after_a_partition_and_fall_silent(tmp_path):
    origin = make_origin(tmp_path)
    variables = {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache")}
    with mixed_mesh(tmp_path, "0.4.0") as (new, old):
        clones = {new: clone(origin, "clone-new"), old: clone(origin, "clone-old")}

        def work(machine):
            words = ("work", "--until-empty", "--land", "main", "--check", "true", "--", "sh", "-c")
            script = "echo $MESH_TASK_ATTEMPT >> $MESH_TASK_TITLE"
            done = machine.run(*words, script, cwd=clones[machine], **variables)
            assert done.returncode == 0, done

        titles = ["cancelled", "kept", "reopened"]
        cancelled, _, reopened = tasks = [new.ok("create", title)["id"] for title in titles]
        converge(new, old)
        old.ok("down")
        new.ok("cancel", cancelled)
        work(new)
        new.ok("reopen", reopened)
        new.ok("down")
        old.ok("up", *LOOPBACK_ONLY)
        work(old)
        new.ok("up", *LOOPBACK_ONLY, "--peer", old.ok("status")["listen"][0])
        deadline = time.monotonic() + RUN_S_MAX
        while [new.ok("show", task)["stage"] for task in tasks] != ["done", "done", "ready"]:
            assert time.monotonic() < deadline
            time.sleep(1)
        converge(new, old)
        work(old)
        wait_for_silence(new, old, tasks)
        assert sorted(landed_titles(origin)) == [*titles, "reopened"]
        for machine in new, old:
            shown = [machine.ok("show", task) for task in tasks]
            assert {it["stage"] for it in shown} == {"done"}
            flags = [[flag["code"] for flag in it["flags"]] for it in shown]
            assert flags == [["despite_cancellation"], [], []]
