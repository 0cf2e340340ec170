"""Features that decide from finished tasks, once those are gone."""

from __future__ import annotations

import base64

import pytest
from attrs import evolve

from mesh import NotFound, Pruned, connect
from mesh.consensus import group
from mesh.core.writes import ClaimTask, FinishTask
from mesh.features.imports.items import Item, pack, title_key
from mesh.triggers.control import View
from mesh.triggers.triggers import SETTLE_MS, Triggers
from mesh.worknode.syntax.text import id_bytes, id_text
from tests.mesh.api.bridging import bridge_setup
from tests.mesh.api.sdk.serving import served
from tests.mesh.features.members import mesh_of
from tests.mesh.features.pruning.apart import away, back, finished, prune
from tests.mesh.node.pruned import agree

ALL = {"older_than": "0s", "yes": True}


async def test_a_program_gets_an_error_for_a_pruned_result_and_reruns_nothing(tmp_path):
    async with served(tmp_path / "a") as home, connect(home=home) as m:
        keyed, plain = await m.create("a", key="map:run:0", input=1), await m.create("b")
        for task in (keyed, plain):
            await m.done(task, result="42")
        assert [it.result async for it in m.map([1], key="run")] == ["42"]
        await m.ask("prune", **ALL)
        for ask in (m.result, m.show):
            with pytest.raises(Pruned):
                await ask(keyed.short)
            with pytest.raises(NotFound, match=r"pruning .* before 20"):
                await ask(plain)
        again = await m.create("a", key="map:run:0", input=1, after=[plain])
        assert (again.id, again["existed"], again.kind) == (keyed.id, True, "pruned_task")
        with pytest.raises(Pruned):
            await anext(m.map([1], key="run"))
        assert await m.list(kind="task") == []


async def test_waiting_callers_and_stopped_runs_learn_of_the_pruning(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task, other = await anna.new("a"), await anna.new("b")
        watch = (await anna.do("values_results", nodes=[task]))["watch"]
        await anna.do("claim", "bot", node=[task, other])
        await anna.do("cancel", node=task)
        await prune(anna)
        with pytest.raises(Pruned):
            await anna.do("values_results", watch=watch)
        assert await anna.do("worker_status", "bot", node=task, attempt=1) == {"state": "withdrawn"}
        (stopped,) = await anna.do("loop_watch", "bot", runs=[[task, 1], [other, 1]])
        assert stopped["id"] == task
        ends = [[it, {"attempt": 1, "end": "done"}] for it in (task, other)]
        states = [run["state"] for run in await anna.do("loop_report", "bot", runs=ends)]
        assert states == ["withdrawn", "completed"]


async def test_an_import_skips_pruned_rows_even_if_they_were_reworded(tmp_path):
    def row(title, **more):
        return Item(title_key(title), title, **more)

    async def send(*items, operation="import_items", name="plan"):
        return await anna.do(operation, name=name, content=base64.b64encode(pack(items)).decode())

    async with mesh_of(tmp_path) as mesh:
        anna, number = mesh.anna, {"external_ref": "T1"}
        old = row("T1 Write it", fields=number), row("Epic")
        await send(row("T1 Draft", fields=number), old[1])
        assert (await send(*old))["updated"] == 1
        await anna.do("done", node=[task["id"] for task in await anna.do("ready")])
        await prune(anna)
        assert await send(*old, operation="import_known", name="renamed") == ["plan"]
        new = row("New", parent="epic", links=[("blocks", old[0].id)])
        for created in (1, 0):
            report = await send(*old, new)
            assert (report["created"], report["updated"], report["skipped"]) == (created, 0, [])
            assert any("pruned" in it["reason"] for it in report["warnings"])
        assert [task["title"] for task in await anna.do("ready")] == ["New"]


async def test_the_bridge_goes_on_with_the_rows_that_are_left(tmp_path):
    async with bridge_setup(tmp_path, 2) as setup:
        await setup.step(100)
        first, second = await setup.mesh.ready()
        await setup.mesh.done(first)
        await setup.step()
        async with connect(home=setup.home) as person:
            await person.ask("prune", **ALL)
        await setup.step()
        assert (await setup.tasks(), setup.messages) == ({second.title: "pending"}, [])


@pytest.mark.parametrize(
    ("type_", "when"), [("cron", "@yearly"), ("event", "title = Open"), ("idle", "1h")]
)
async def test_a_trigger_does_not_fire_again(tmp_path, type_, when):
    def due():
        controller = Triggers(node.replica.store)
        view = View(node.replica, node.tasks, lambda: [node.node_key])
        times = (evolve(node.now(), wall_ms=at_ms + step * SETTLE_MS) for step in range(3))
        return [action for now in times for action in controller.decide(view, now)]

    async with mesh_of(tmp_path) as mesh:
        anna, node = mesh.anna, mesh.anna.node
        at_ms, clock = node.now().wall_ms + 400 * 86_400_000, node._parts.driver._clock
        await anna.do("trigger_add", type=type_, when=when, create="Fired")
        await anna.new("Open")
        node._parts.driver._clock = lambda: evolve(clock(), wall_ms=clock().wall_ms + 7_200_000)
        await finished(anna)
        (action,) = due()
        (fired,) = (await node.submit(action.writes)).created
        await anna.do("done", node=id_text(fired))
        for _ in range(2):
            await prune(anna)
            assert [task["title"] for task in await anna.do("list", kind="task")] == ["Open"]
            assert due() == []


@pytest.mark.full
async def test_voters_forget_the_holders_and_fields_of_pruned_tasks(tmp_path, monkeypatch):
    monkeypatch.setattr(group, "CLEANUP_THRESHOLD", 1)
    monkeypatch.setattr(group, "EVICTION_THRESHOLD", 1)
    async with mesh_of(tmp_path) as mesh:
        anna, key = mesh.anna, mesh.anna.node.node_key
        await anna.do("voters_add", who=key.hex())
        await anna.do("levels_set", field="live", level="consensus")
        for _ in range(3):
            task = await finished(anna, exclusive=True)
            await anna.do("update", node=task, set=[["live", "1.0"]])
            await prune(anna)
            assert await anna.do("list", kind="task") == []
        state = anna.node.voting((key,)).state
        assert len(state.holdings.held) == len(state.registers.known) == 1


@pytest.mark.full
async def test_a_gate_binds_the_same_work_and_texts_still_merge(tmp_path):
    async def bypass(member, task):
        await member.node.submit(
            [ClaimTask(id_bytes(task), 0), FinishTask(id_bytes(task), True, "")]
        )

    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        shop = await anna.new("Shop", kind="project", description="a\nb\nc\n")
        tasks = unaware, aware, later = [await anna.new(title, under=shop) for title in "abc"]
        await anna.new("Keeps them", after=tasks)
        async with away(mesh, await mesh.join("ben")) as ben:
            await anna.do("gate_add", name="read", human=True, on=shop)
            await anna.do("update", node=shop, set=[["description", "A\nb\nc\n"]])
            await finished(anna)
            await ben.do("update", node=shop, set=[["description", "a\nb\nC\n"]])
            await bypass(ben, unaware)
        ben = await back(mesh)
        # Only this task's entries show that ben has seen the gate.
        await finished(ben)
        await bypass(ben, aware)
        await mesh.agree(anna, ben)
        await prune(anna)
        await agree(anna.node, ben.node)
        await bypass(ben, later)
        for _ in range(2):
            await agree(anna.node, ben.node)
            for member in (anna, ben):
                stages = [task["stage"] for task in await member.do("show", node=tasks)]
                assert stages == ["done", "review", "review"]
                text = (await member.do("show", node=shop))["fields"]["description"]
                assert text.split() == ["A", "b", "C"]
            await prune(anna)


async def test_a_plan_stays_in_its_phase_and_a_goal_keeps_its_progress(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("plan_add", phase=["design: docs/**", "build: src/**"], auto=True)
        for _ in range(3):
            await finished(anna, label=["design"])
        goal = await anna.new("Goal", breakdown=True)
        await anna.new("Code", label=["build"], under=goal)
        await finished(anna, "Half", under=goal)
        for _ in range(2):
            await prune(anna)
            titles = sorted(task["title"] for task in await anna.do("list", kind="task"))
            assert titles == ["Code", "Goal", "Half", "Old"]
            assert (await anna.do("plan_show"))[0]["phase"] == "build"
