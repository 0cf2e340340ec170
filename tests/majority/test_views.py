"""What a node says about its majority."""

import pytest

from cli.output import diagnostics, status, tree
from tests.majority.service import SWARM, service

pytestmark = pytest.mark.full


def gauges(m):
    lines = m.ask("stats", format="prometheus")["lines"].splitlines()
    names = ("mesh_swarm_majority{", "mesh_swarm_hosts_missing{")
    return [float(line.split()[-1]) for line in lines if line.startswith(names)]


def health(m):
    return next((it for it in m.ask("health") if it["check"] == "majority"), None)


def causes(m):
    return [it["message"] for it in m.ask("report")["causes"] if it["code"] == "hosts_missing"]


def test_status_health_metrics_and_the_report_name_the_missing_hosts():
    with service() as app:
        near = app.on("a")
        lost = app.on("c")
        assert (gauges(lost), health(lost)["ok"], causes(lost)) == ([1, 0], True, [])
        app.cluster.partition("c")
        app.sleep(6)
        assert (gauges(near), health(near)["ok"]) == ([1, 1], True)
        assert causes(near) == [
            "this machine reaches 2 of the 3 hosts of /test/Service, and misses c"
        ]
        assert "a, b, c (no link); this node has the majority" in status.status(near.ask("status"))
        assert (gauges(lost), health(lost)["ok"]) == ([0, 2], False)
        assert "no link to a, b" in health(lost)["problems"][0]["found"]
        assert "misses a, b" in causes(lost)[0]
        assert "starts no task of /test/Service" in status.status(lost.ask("status"))
        problems = [it for it in diagnostics.check_network(lost.ask("status")) if not it.ok]
        assert [it.check for it in problems] == ["majority"], "mesh doctor"
        assert "a (no link), b (no link), c" in tree.show(lost.ask("show", node=SWARM))
        assert "majority=0.0,hosts_missing=2.0" in lost.ask("stats", format="influx")["lines"]
        app.cluster.heal()
        near.update(SWARM, set={"when_apart": "continue"})
        app.cluster.converge()
        app.cluster.partition("c")
        app.sleep(6)
        assert (gauges(lost), health(lost)["ok"]) == ([0, 2], True)
        assert "only `once` steps need" in tree.show(lost.ask("show", node=SWARM))


def test_a_mesh_without_hosts_has_no_such_line():
    with service("a", "") as app:
        m = app.on("a")
        assert (gauges(m), health(m), m.ask("status")["majorities"]) == ([], None, [])
        assert "majority" not in m.ask("show", node=SWARM)


def test_a_machine_that_only_hears_the_hosts_needs_links_once_it_has_a_worker():
    with service("abcx", "abc") as app:
        app.cluster.unlink("x", ["b", "c"])
        (task,) = app.add("x", "job")
        app.sleep(6)
        m = app.on("x")
        assert (health(m)["ok"], causes(m)) == (True, [])
        assert (m.ask("show", node=task.id)["wait"] or {}).get("code") != "apart"
        app.serve("x", app.one_step(1))
        assert not app.calls
        assert "mesh up --peer" in health(m)["problems"][0]["remedy"]
        assert "mesh up --peer" in m.ask("show", node=task.id)["wait"]["hint"]
