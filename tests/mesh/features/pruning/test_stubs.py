"""Late writes to pruned tasks: what a person sees, and what may still run."""

from __future__ import annotations

from itertools import product

import pytest

from cli.output.tree import show
from mesh.core.errors import Pruned, Unavailable, UsageError
from mesh.core.inputs import Confirm
from mesh.core.writes import AddToSet, Append, ClaimTask, Create
from mesh.features.cluster.handover import hand_over
from mesh.features.pruning.plan import plan
from mesh.features.tasks.finishing.reconciler import reconcile
from mesh.worknode.state.record import STUB
from mesh.worknode.syntax.text import id_bytes, node_value
from tests.mesh.features.members import mesh_of
from tests.mesh.features.pruning.apart import away, back, finished, prune
from tests.mesh.node.pruned import agree, running
from tests.waiting import until

pytestmark = pytest.mark.full


async def causes(member):
    found = (await member.do("report"))["causes"]
    return {it["code"]: {task["id"] for task in it["tasks"]} for it in found if it["needs_person"]}


async def ready(member):
    return {task["id"] for task in await member.do("ready")}


async def test_a_person_sees_late_writes_and_dismisses_them(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        reopened = await finished(anna, "Fix the login", description="It hangs.")
        commented, needed = await finished(anna), await finished(anna)
        async with away(mesh, await mesh.join("ben")) as ben:
            await ben.do("reopen", node=reopened, reason="It still does.")
            await ben.do("comment", node=commented, text="One more thing")
            subtask = await ben.new("Part", under=commented)
            dependant = await ben.new("Next", after=[needed])
        await prune(anna)
        await back(mesh)
        await prune(anna)
        assert await causes(anna) == {
            "pruned_reopened": {reopened},
            "pruned_written": {commented},
            "pruned_dependency": {dependant},
        }
        text = show(await anna.do("show", node=reopened))
        assert all(it in text for it in ("Fix the login", "It hangs.", "still does", "mesh close"))
        assert "(pruned task)" in await anna.titles()
        assert await ready(anna) == {subtask}
        for operation in ("claim", "done", "reopen", "wait", "values_input"):
            with pytest.raises(Pruned):
                await anna.do(operation, node=reopened)
        with pytest.raises(Pruned):
            await anna.do("cancel", node=needed, revert=True)
        with pytest.raises(Pruned):
            await anna.do("values_results", nodes=[needed])
        with pytest.raises(Pruned):
            await anna.do("artifacts", node=dependant)
        with pytest.raises(Pruned):
            await anna.node.submit([ClaimTask(id_bytes(reopened), 0)])
        with pytest.raises(UsageError):
            await anna.node.submit([Create(id_bytes(subtask), STUB, b"key")])

        await anna.do("close", node=[reopened, commented])
        await anna.do("dep_waive", node=dependant, on=needed)
        assert (await causes(anna), await ready(anna)) == ({}, {subtask, dependant})
        for task in (subtask, dependant):
            await anna.do("brief", node=task)
            assert (await anna.do("done", node=task))["stage"] == "done"
        await anna.do("comment", node=commented, text="And another")
        assert await causes(anna) == {"pruned_written": {commented}}


async def test_a_dependant_waits_even_before_the_stub_has_arrived(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        needed, task = await finished(anna), await anna.new("Next")
        await prune(anna)
        link = AddToSet(id_bytes(task), 0, "depends_on", node_value(id_bytes(needed)))
        await anna.node.submit([link])
        assert await ready(anna) == set()
        assert (await anna.do("why", node=task))[0]["wait"]["code"] == "pruned_dependency"
        await anna.do("dep_waive", node=task, on=needed[:8])
        assert await ready(anna) == {task}


async def test_runs_deliver_to_stubs_and_nothing_is_checked_or_landed(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        tasks = ended, running, gated = [await anna.new(title) for title in "abc"]
        await anna.do("gate_add", name="tests", run="true", on=gated)
        ben = await mesh.join("ben")
        await ben.do("claim", "bot", node=tasks)
        async with away(mesh, ben) as ben:
            await ben.do("done", "bot", node=ended, result="first answer")
            delivery = await ben.do("done", "bot", node=gated, result="third answer")
        await anna.do("cancel", node=tasks)
        await prune(anna)
        ben = await back(mesh)
        assert (await ben.do("worker_claim", "bot"))["task"] is None
        calls = [["done", {"node": running, "result": "second answer"}]]
        await ben.do("worker_finish", "bot", node=running, attempt=1, calls=calls)
        await mesh.agree(anna, ben)
        for task, word in zip(tasks, ("first", "second", "third"), strict=True):
            assert f"{word} answer" in show(await anna.do("show", node=task))
        await reconcile(anna.node)
        assert (await anna.do("show", node=delivery["checked_by"]["id"]))["stage"] == "cancelled"
        assert await causes(anna) == {"pruned_written": set(tasks)}


async def test_the_keeper_creates_the_stub_for_a_member_that_may_not(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        task = await finished(mesh.anna, under=(goal := await mesh.anna.new("Goal")))
        await mesh.anna.do("done", node=goal)
        async with away(mesh, await mesh.join("ben", role="validator")) as ben:
            await ben.do("comment", node=task, text="This is wrong")
        await prune(mesh.anna)
        ben = await back(mesh)
        assert "This is wrong" in show(await ben.do("show", node=task))
        assert await causes(mesh.anna) == {"pruned_written": {task}}


@pytest.mark.parametrize("write", ["comment", "subtask"])
@pytest.mark.parametrize("has_pruned_parent", [False, True])
async def test_a_write_on_a_stub_outlives_its_revoked_author(tmp_path, write, has_pruned_parent):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        project = await anna.new("Shop", kind="project")
        parent = await anna.new("Goal", under=project) if has_pruned_parent else project
        task = await finished(anna, under=parent)
        if has_pruned_parent:
            await anna.do("done", node=parent)
        async with away(mesh, await mesh.join("ben")) as ben:
            await ben.do("comment", node=task, text="This is wrong")
        await prune(anna)
        await back(mesh)
        if write == "comment":
            await anna.do("comment", node=task, text="I will look")
        else:
            part = await anna.new("Part", under=task)
        await anna.do("revoke", who="ben", since="1h", yes=True)
        await anna.node.seal()
        if write == "comment":
            shown = await anna.do("show", node=task)
            assert "I will look" in show(shown)
            assert "This is wrong" not in show(shown)
            assert await causes(anna) == {"pruned_written": {task}}
        else:
            assert [it["id"] for it in await anna.do("ready", under=project)] == [part]
        assert anna.node.replica.store.tree.is_ancestor(id_bytes(project), id_bytes(task))


async def test_a_write_gets_a_stub_if_its_author_knew_only_an_invalid_create_of_the_key(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        project = await mesh.anna.new("Shop", kind="project")
        ben = await mesh.join("ben")
        carl = await mesh.join("carl")
        await mesh.agree(mesh.anna, ben, carl)
        await mesh.close("anna")
        task = await carl.new("Row", under=project, key="row")
        await mesh.agree(ben, carl)
        await ben.do("comment", node=task, text="This is wrong")
        await mesh.close("carl")
        await mesh.close("ben")
        anna = mesh.anna = await mesh.open("anna")
        assert await finished(anna, "Row", under=project, key="row") == task
        await anna.do("revoke", who="carl", yes=True)
        await prune(anna)
        async with running(tmp_path / "ben", anna.node) as returned:
            await agree(anna.node, returned)
        assert "This is wrong" in show(await anna.do("show", node=task))
        assert await causes(anna) == {"pruned_written": {task}}


@pytest.mark.parametrize("archived", ["itself", "its parent"])
async def test_a_stub_does_not_archive_a_project_that_was_created_again(tmp_path, archived):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        top = project = await anna.new("Reviews", kind="project", key="reviews")
        old = await finished(anna, under=project)
        if archived == "its parent":
            top = await anna.new("Attic", kind="folder")
            await anna.do("move", node=project, under=top)
        await anna.do("archive", node=top)
        async with away(mesh, await mesh.join("ben")) as ben:
            await ben.node.submit([Append(id_bytes(old), 2, "comments", "late")])
        # The gap in anna's lane keeps ben from seeing the new project before he has pruned.
        await finished(anna)
        await prune(anna)
        assert await anna.new("Reviews", kind="project", key="reviews") == project
        new = await anna.new("New", under=project)
        await back(mesh)
        assert await ready(anna) == {new}


async def test_a_hand_over_and_a_sync_wait_for_the_stubs(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, task = mesh.anna, await finished(mesh.anna)
        async with away(mesh, await mesh.join("ben")) as ben:
            await ben.do("comment", node=task, text="One more thing")
        await prune(anna)
        ben = await mesh.open("ben")
        async with ben.node.pruner.lock:
            await until(ben.node.prunings.attempt)
            await ben.node.request(Confirm)
            await until(ben.node.peers_with_own_log)
            assert not (await hand_over(ben.node, 0))["done"]
            assert not (await ben.do("sync"))["in_sync"]
        assert (await hand_over(ben.node, 60))["done"]
        assert await causes(anna) == {"pruned_written": {task}}


LATE_DECISIONS = {
    "claim": {},
    "done": {"result": "late"},
    "cancel": {},
    "pause": {},
    "move": {"under": "/Elsewhere"},
    "archive": {},
    "defer": {"until": "2099-01-01"},
    "ask": {"text": "Which one?"},
    "update": {"set": [["status", "blocked"], ["description", "new"]]},
    "budget_set": {"runs": 1},
}


async def test_no_late_decision_runs_a_pruned_task_or_breaks_a_view(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, races = mesh.anna, product(("done", "cancel", "archive"), LATE_DECISIONS)
        await anna.new("Elsewhere", kind="project")
        tasks = {race: await anna.new(" ".join(race)) for race in races}
        async with away(mesh, await mesh.join("ben", role="root")) as ben:
            for (end, late), task in tasks.items():
                await anna.do(end, node=task)
                await ben.do(late, node=task, **LATE_DECISIONS[late])
        await prune(anna)
        for member in (anna, await back(mesh)):
            await reconcile(member.node)
            for task in tasks.values():
                assert "pruned_task" in show(await member.do("show", node=task))
                for view in ("why", "history", "dep_tree", "brief"):
                    await member.do(view, node=task)
            for view in ("board", "questions", "review", "agents", "period_summary", "prime"):
                await member.do(view)
            assert (await member.do("worker_claim", "bot", until_empty=True, seconds=30))["empty"]
            for (_, late), task in tasks.items():
                if late in {"done", "ask", "update", "move"}:
                    assert (await member.do("show", node=task))["wait"]["code"] == "pruned_written"


async def test_a_task_that_a_revocation_reopens_during_the_pruning_stays(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, node = mesh.anna, mesh.anna.node
        task = await anna.new("Old")
        ben = await mesh.join("ben")
        await mesh.agree(anna, ben)
        await ben.do("done", node=task)
        await mesh.agree(anna, ben)
        async with node.pruner.lock:
            planned = await node.pruner.work(plan(node, node.now().wall_ms + 1_000, None))
            assert id_bytes(task) in planned.composed.choice.items
            await anna.do("revoke", who="ben", since="1h", yes=True)
            with pytest.raises(Unavailable, match="nothing was removed"):
                await node.pruner.issue(planned.composed)
        await prune(anna)
        assert await ready(anna) == {task}
