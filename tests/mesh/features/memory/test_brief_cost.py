"""Every attempt's brief asks for its task's escalations and decisions, so that must be cheap."""

from mesh.features.index.service import index_of
from mesh.features.memory import alerts
from mesh.operations.context import Context
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import mesh_of


async def test_finding_escalations_reads_only_changed_items(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        anna, read, kind_of = mesh.anna, [], alerts.kind_of
        tasks = [await anna.new(f"task {number}") for number in range(10)]
        context, task = Context(anna.node, is_running=True), id_bytes(tasks[0])
        assert await alerts.open_escalations(context, task) == []
        monkeypatch.setattr(alerts, "kind_of", lambda *args: read.append(args[1]) or kind_of(*args))
        await anna.do("update", node=tasks[1], title="changed")
        assert await alerts.open_escalations(context, task) == []
        assert id_bytes(tasks[1]) in read
        assert task not in read
        assert not index_of(anna.node).exists


async def test_a_brief_updates_the_search_index_only_after_a_decision(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, index = mesh.anna, index_of(mesh.anna.node)
        await anna.do("brief", node=await anna.new("first"))
        task = await anna.new("second")
        assert (await anna.do("brief", node=task))["decisions"] == []
        assert not index.rows("SELECT 1 FROM item WHERE id = ?", id_bytes(task))
        await anna.do("create", title="Use tabs", kind="decision", set=[["status", "accepted"]])
        assert [one["title"] for one in (await anna.do("brief", node=task))["decisions"]] == [
            "Use tabs"
        ]
