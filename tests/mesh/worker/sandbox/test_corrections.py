"""A correction interrupts a `custom` agent under each kind of confinement."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.mesh.worker.sandbox.site import MARKS
from tests.tiers import tiered
from tests.waiting import wait_until

pytestmark = MARKS

AGENT = """
if grep -q 'Use Redis'; then echo redis > cache; echo 'DONE: Used Redis.'
else echo memory > cache; sleep 600; fi
"""


@pytest.mark.parametrize("tool", tiered(["bubblewrap", "srt", "wrap"], quick=0, full=1))
def test_the_corrected_work_lands_in_the_same_attempt(site, tool):
    site.use("srt" if tool == "srt" else "bubblewrap")
    site.start_node()
    task = site.task("Cache")
    confinement = ("--wrap", "env") if tool == "wrap" else ("--sandbox",)
    agent = ("--agent", "custom", "--", "sh", "-c", AGENT)
    with ThreadPoolExecutor() as pool:
        run = pool.submit(site.work, *confinement, "--land", "main", *agent)
        wait_until(lambda: run.done() or any(site.clone.glob(".worktrees/*/cache")), within_s=120)
        assert site.machine.ok("tell", task, "Use Redis", "--now")["effect"] == "interrupt"
    shown = site.machine.ok("show", task)
    assert (shown["stage"], shown["flags"], len(shown["attempts"])) == ("done", [], 1), run.result()
    assert site.sh("git show main:cache", site.origin) == "redis"
