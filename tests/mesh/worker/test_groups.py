"""`mesh work` keeps the failures of its groups of tasks apart."""

import pytest

from mesh.runs.breaker import Breaker
from mesh.runs.group_breakers import GroupBreakers
from mesh.runs.groups import Group
from mesh.runs.outcomes import Fault, Outcome, Report
from tests.mesh.worker.background import worker
from tests.waiting import wait_until

FAILED = Report(Outcome.TASK_FAILED, "exit 1: the key is revoked")


def record(breakers, swarm, task, report=FAILED, handler=""):
    group = Group(swarm, handler, is_tenant=True)
    return breakers.record("job", group, task, report, releases=0, now_s=0).outcome


def test_one_groups_streak_opens_only_its_breaker_whatever_succeeds_meanwhile():
    breakers = GroupBreakers(Breaker())
    outcomes = []
    for task in "123":
        outcomes.append(record(breakers, "acme", task))
        record(breakers, "globex", task, Report(Outcome.DONE))
    assert outcomes == [Outcome.TASK_FAILED, Outcome.TASK_FAILED, Outcome.WORKER_FAILED]
    assert breakers.admission("job", 0).skipped == ["acme"]
    assert [probe.group for probe in breakers.admission("job", 1).probes] == ["acme"]
    assert breakers.admission("other job", 1).skipped == ["acme"]


def test_three_tenants_or_the_workers_own_fault_open_the_whole():
    breakers = GroupBreakers(Breaker())
    for handler in "xyz":
        record(breakers, "acme", handler, handler=handler)
    record(breakers, "globex", "1")
    assert breakers.admission("job", 0) is not None
    record(breakers, "hooli", "2")
    assert breakers.admission("job", 0) is None

    breakers = GroupBreakers(Breaker())
    record(breakers, "acme", "1", Report(Outcome.WORKER_FAILED, "log in", Fault.LOGIN))
    assert breakers.admission("job", 0) is None


@pytest.mark.full
def test_a_worker_goes_on_beside_a_tenant_that_fails_and_resumes_it(running):
    app = running.ok("create", "App", "--kind", "swarm")["id"]
    running.ok("update", app, "--tenants", "--tenant-max", "2")

    def create(tenant):
        return running.ok("create", tenant, "--under", app, "--tenant", tenant)["id"]

    def is_done(task):
        return running.ok("show", task)["stage"] == "done"

    fixed = running.home.parent / "fixed"
    script = f'test "$MESH_TASK_TITLE" = good -o -e {fixed} || {{ echo revoked >&2; exit 1; }}'
    bad = [create("bad") for _ in range(4)]
    with worker(running, "--jobs", "2", "--", "sh", "-c", script):
        wait_until(lambda: any(it["paused_groups"] for it in running.ok("agents", "--workers")))
        assert "has paused the tasks of: /acme/App/bad" in running.run("agents", "--workers").stdout
        good = create("good")
        wait_until(lambda: is_done(good))
        assert running.ok("agents", "--workers")[0]["state"] != "paused"
        fixed.touch()
        wait_until(lambda: all(map(is_done, bad)))
