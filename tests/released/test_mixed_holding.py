"""A node of the last release agrees with a node that holds: in state, reports and alerts."""

import json

import pytest

import mesh
from mesh.node import holding
from tests.cli.machine import LOOPBACK_ONLY, RUN_S_MAX
from tests.released.mixed import converge, mixed_mesh
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]

TASKS = 12
#: The checks that depend on the work, and not on the machine.
CHECKS = {"tasks", "budgets"}


def serve_tasks(m, project):
    def handle(task):
        task.spend(cost=0.5)
        if task.input == 3:
            raise mesh.Fail("no such row")
        if task.input == 5:
            m.send(task.id, "Use euros")
        if task.input == 7:
            task.ask("Which year?")
        m.attach(task.id, data=task.id.encode(), name="transcript")
        task.spend(cost=0.25, last=True)
        return task.input

    m.set_budget(project, cost=10, hard=False)
    for number in range(TASKS):
        m.create(f"Row {number}", under=project, input=number)
    m.serve(handle, under=project, until_empty=True)


def known_part(new, old):
    """Return *new* without the keys that *old* lacks."""
    if isinstance(new, dict) and isinstance(old, dict):
        return {key: known_part(new.get(key), old[key]) for key in old}
    if isinstance(new, list) and isinstance(old, list) and len(new) == len(old):
        return list(map(known_part, new, old, strict=True))
    return new


def problems_of(machine):
    checks = json.loads(machine.run("--json", "health").stdout)["data"]
    return {it["check"]: it["problems"] for it in checks if it["check"] in CHECKS}


def alerts_of(machine):
    path = machine.home.with_suffix(".alerts")
    alerts = map(json.loads, path.read_text().splitlines() if path.exists() else ())
    return {it["check"]: (it["state"], it["found"]) for it in alerts if it["check"] in CHECKS}


def test_an_old_node_shows_the_same(tmp_path):
    with mixed_mesh(tmp_path) as (new, old):
        new.ok("down")
        # A forked command would not read the variable again.
        new.is_forked = False
        new.ok("up", *LOOPBACK_ONLY, **{holding.VARIABLE: "1"})
        new.is_forked = True
        project = new.ok("create", "Rows", "--kind", "project")["id"]
        with mesh.connect(home=new.home) as m:
            assert m.ask("loop_take", under=project, seconds=0)["wants_ends"]
            serve_tasks(m, project)
        # With the channel set only now, both nodes describe the finished work.
        for machine in (new, old):
            converge(new, old)
            machine.ok("config", "set", "alerts", f"file:{machine.home}.alerts")
            machine.ok("down")
            machine.ok("up", *LOOPBACK_ONLY)
        converge(new, old)

        ours, theirs = (it.ok("report", project) | {"until": 0, "stale": 0} for it in (new, old))
        assert known_part(ours, theirs) == theirs
        assert theirs["usage"]["cost_usd"] == 8.5
        assert [it["title"] for it in theirs["flagged"]] == ["Row 5"]
        assert problems_of(new) == problems_of(old)
        wait_until(
            lambda: alerts_of(new).keys() == alerts_of(old).keys() == CHECKS,
            within_s=RUN_S_MAX,
            pause_s=0.5,
        )
        assert alerts_of(new) == alerts_of(old)
