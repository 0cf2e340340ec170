"""A hard budget and the brake stop a confined agent, whose work then lands."""

from __future__ import annotations

import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.cli.machine import LOOPBACK_ONLY
from tests.mesh.worker.sandbox.site import MARKS
from tests.waiting import wait_until

pytestmark = MARKS

AGENT = """
cat >/dev/null
if [ -e half ]; then echo 'DONE: Finished.'; exit; fi
mesh usage record $MESH_TASK_ID --output-tokens 100000
mesh usage record $MESH_TASK_ID --cost 0
mesh usage record /Other --cost 9 || flock -o . sh -c 'echo kept > half; sleep 600'
"""
WORK = ("--sandbox", "--land", "main", "--agent", "custom", "--", "sh", "-c", AGENT)


@pytest.mark.parametrize(
    "stop", ["budget", *(pytest.param(it, marks=pytest.mark.full) for it in ("brake", "down"))]
)
def test_the_run_keeps_its_work_and_uses_no_attempt(site, stop):
    site.use("bubblewrap")
    site.start_node()
    mesh, task = site.machine, site.task("Cache")
    mesh.ok("pause", site.task("Other"))
    mesh.ok("budget", "set", "/", "--cost", "100", "--hard")
    if stop == "down":
        mesh.ok("down")
        mesh.ok("up", *LOOPBACK_ONLY, "--beat", "1")
    with ThreadPoolExecutor() as pool:
        run = pool.submit(site.work, *WORK)
        wait_until(lambda: run.done() or any(site.clone.glob(".worktrees/*/half")), within_s=120)
        if stop == "budget":
            assert (
                "an estimated $3.00 of $2.00"
                in mesh.run("budget", "set", "/", "--cost", "2").stdout
            )
        elif stop == "brake":
            assert "stopping: 1" in mesh.run("pause", "/", "--now").stdout
        else:
            (half,) = site.clone.glob(".worktrees/*/half")
            assert "agents are still running" in mesh.run("down").stderr
            probe = ["flock", "--timeout", "40", half.parent, "true"]
            has_ended = not subprocess.call(probe) or not half.exists()
            mesh.ok("up", *LOOPBACK_ONLY)
            assert has_ended
    mesh.ok("budget", "set", "/", "--cost", "100")
    mesh.ok("resume", "/")
    site.work(*WORK)
    runs = mesh.ok("show", task)["attempts"]
    assert [it["outcome"] for it in runs] == ["released", "done"], run.result()
    assert runs[0]["reason"].startswith("stopped")
    assert site.sh("git show main:half", site.origin) == "kept"
