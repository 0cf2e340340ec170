"""A machine's sleep does not count against a run's time limit, and all other time does."""

import threading

import pytest

import mesh
from mesh.core.inputs import Now
from mesh.node.sleeps import Sleeps
from mesh.testing import Cluster
from tests.waiting import wait_until

HOUR_MS = 3_600_000


def test_only_the_sleeps_after_a_moment_are_added_up():
    sleeps = Sleeps()
    sleeps.observe(Now(0, 0))
    sleeps.observe(Now(1_000, 1_000 + HOUR_MS))
    now = Now(2_000, 2_000 + 3 * HOUR_MS)
    assert sleeps.slept_since_ms(500, now) == 3 * HOUR_MS
    assert sleeps.slept_since_ms(500 + HOUR_MS, now) == 2 * HOUR_MS
    assert sleeps.slept_since_ms(1_500 + 3 * HOUR_MS, now) == 0


@pytest.mark.parametrize("now", [Now(HOUR_MS, HOUR_MS), Now(1_000, 1_500), Now(1_000, -HOUR_MS)])
def test_a_stall_drift_or_a_clock_set_back_is_no_sleep(now):
    sleeps = Sleeps()
    sleeps.observe(Now(0, 0))
    assert sleeps.slept_since_ms(-2 * HOUR_MS, now) == 0


@pytest.mark.integration
def test_runs_keep_the_rest_of_their_time_after_a_sleep():
    started, may_end = [], threading.Event()

    def handle(task):
        started.append(task.title)
        may_end.wait(60)
        return "sent"

    with Cluster(["laptop"]) as cluster, cluster.connect("laptop") as m:
        patient = m.create("Patient", timeout="10m", retries=0)
        hasty = m.create("Hasty", timeout="8s", retries=0)
        options = {"under": "/", "jobs": 2, "until_empty": True}
        serving = threading.Thread(target=m.serve, args=(handle,), kwargs=options)
        serving.start()
        try:
            wait_until(lambda: len(started) == 2, "both run", within_s=30)
            cluster.skew("laptop", "8h")
            with pytest.raises(mesh.TaskFailed, match="max_duration, 8 s"):
                m.result(hasty, timeout_s=30)
        finally:
            may_end.set()
            serving.join()
        assert m.result(patient, timeout_s=30) == "sent"
