"""An operator sees the service, and support sees one customer."""

from collections import Counter
from itertools import chain

import pytest

from cli.output.query import report as report_text
from tests.tenants.service import service

pytestmark = pytest.mark.full


def test_a_report_has_one_row_for_the_service_and_a_tenant_only_its_own_work():
    async def handle(task):
        await task.spend(cost=1 if task.tenant == "spender" else 0.01, last=True)

    with service(running=1) as app:
        m = app.m
        m.set_budget("/App", cost=1, per="30d", hard=True, each_tenant=True)
        app.add("spender", 4)
        for number in range(30):
            app.add(f"quiet{number}")
        app.serve(handle, jobs=4)
        app.sleep(1200)

        report = m.ask("report", node="/App")
        (row,) = report["tenants"]
        assert (row["count"], row["active"], row["at_budget"]) == (31, 1, 1)
        assert row["notable"][0]["title"] == "spender"
        assert "31 tenants, 1 with open tasks, 1 at their budget" in report_text(report)
        assert [(it["code"], it["needs_person"]) for it in report["causes"]] == [
            ("tenant_budget", False)
        ]
        assert m.ask("list", kind="alert") == []
        assert [it["title"] for it in m.ask("swarm_list")] == ["App"]
        metrics = str(m.ask("stats", format="prometheus"))
        assert "quiet" not in metrics and "spender" not in metrics

        assert m.ask("tenant_list", under="/App", text="quiet1")["tenants"][0]["title"] == "quiet1"
        for operation, scope in (("report", "node"), ("swarm_summary", "under")):
            assert "spender" not in str(m.ask(operation, **{scope: "/App/quiet1"}))
        assert m.ask("report", node="/App/spender")["tenant"]["wait"]["code"] == "budget"


def test_a_report_counts_each_queued_task_by_its_own_stage():
    with service(running=1) as app:
        m = app.m
        names = ("plain", "paused", "dependent", "full", "cancelled", "last")
        tasks = {name: app.add(name, 2) for name in names}
        m.ask("pause", node="/App/paused")
        m.ask("dep_add", node="/App/dependent", on=tasks["plain"][0].id)
        m.ask("claim", node=tasks["full"][0].id)
        m.ask("cancel", node="/App/cancelled")
        stages = Counter(m.ask("show", node=it.id)["stage"] for it in chain(*tasks.values()))
        assert m.ask("report", node="/App")["by_stage"] == stages
        assert stages["ready"] == 4
