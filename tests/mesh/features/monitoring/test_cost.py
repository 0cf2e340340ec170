"""Periodic jobs leave the search index to its service, and wait for changes."""

import pytest
import trio.testing

from mesh.features.index import service
from mesh.features.index.service import current_index, keep_indexed
from mesh.features.index.tables import Tables
from mesh.features.monitoring.checks import CHECKS
from mesh.features.monitoring.monitor import run_check
from mesh.features.monitoring.notifier import FINISHED, NEEDS_PERSON, Notifier
from mesh.features.monitoring.stats import collect_metrics
from mesh.node.polling import poll
from tests.mesh.features.members import mesh_of
from tests.mesh.features.reporting.deliveries import delivered, land, problems
from tests.waiting import until

pytestmark = pytest.mark.integration


def spy(monkeypatch, cls, name):
    calls, method = [], getattr(cls, name)
    monkeypatch.setattr(cls, name, lambda *args: calls.append(args) or method(*args))
    return calls


@pytest.mark.parametrize("tasks", [1, 20])
async def test_checks_scrapes_and_notices_index_nothing(tmp_path, monkeypatch, tasks):
    monkeypatch.setattr(service, "PERIOD_S", 3_600)
    settings = {"notify": [NEEDS_PERSON, FINISHED], "alerts": ["console"]}
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        mesh.nursery.start_soon(keep_indexed, anna.node)
        project = await anna.new("project", kind="project")
        await anna.do("budget_set", node=project, runs=100, hard=False)
        await anna.do("health")
        await current_index(anna.node)
        for number in range(tasks):
            await anna.do("done", node=await anna.new(f"task {number}", under=project))
        await land(anna, await delivered(anna, "last"), found=True, outcome="failed")
        written = spy(monkeypatch, Tables, "write")
        for check in CHECKS:
            await run_check(anna.node, check, "")
        await anna.do("health")
        await collect_metrics(anna.context)
        assert await Notifier(anna.node, lambda: settings).step(), "it looks again for the index"
        assert written == []
        await current_index(anna.node)
        assert written and len(await problems(anna, "tasks")) == 1


async def test_a_service_with_nothing_to_do_waits_for_a_change(tmp_path):
    async def step():
        passes.append(node.replica.table.last)

    async with mesh_of(tmp_path) as mesh:
        node, passes = mesh.anna.node, []
        mesh.nursery.start_soon(lambda: poll(node, "test", step, 0, quiet_s=3_600))
        await until(lambda: node.next_change.statistics().tasks_waiting == 1)
        passes.clear()
        await trio.testing.wait_all_tasks_blocked()
        assert passes == []
        await mesh.anna.new("task")
        await until(lambda: node.replica.table.last in passes)
