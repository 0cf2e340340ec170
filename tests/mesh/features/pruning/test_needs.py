"""What an open or failed task keeps, and what the keeper says about it."""

from __future__ import annotations

import shlex
from collections import Counter
from contextlib import closing, suppress

import pytest
import trio

import mesh as sdk
from mesh.core.sessions import Process, of_process
from mesh.storage.home import Home
from mesh.worker.confinement import Seat
from mesh.worker.sandbox import node_socket
from mesh.worker.sandbox.relay import Relay
from tests.mesh.api.sdk.serving import served
from tests.mesh.features.pruning.finished_work import finish, finished, kept, mesh, prune

__all__ = ["mesh"]

ALL = {"older_than": "0s", "yes": True}


async def fail(member, task):
    await member.do("claim", node=task)
    await member.do("fail", node=task, final=True)
    return task


async def held_back(member):
    member.context.warnings.clear()
    await member.do("health")
    return [warning for warning in member.context.warnings if "from being pruned" in warning]


@pytest.mark.full
@pytest.mark.parametrize("waits", ["open", "failed"])
async def test_a_coordinator_pays_for_nothing_twice_and_its_calls_go_with_it(tmp_path, waits):
    paid, may_go_on = Counter(), []

    async def call(task):
        paid[task.input] += 1
        if task.input == "e" and waits == "failed" and not may_go_on:
            raise sdk.Fail("not yet")
        return task.input

    async def coordinate(task):
        found = [await task.step("think", lambda: paid.update("a") or "a")]
        found.append(await m.result(await m.create("b", under=calls, key="b", input="b")))
        found += [done.result async for done in m.map(["c"], under=calls, key=task.id)]
        found += await task.map("more", ["d", "e"], under=calls)
        return "".join([*found, await task.ask("And?") if waits == "open" else "f"])

    async with served(tmp_path / "a") as home, sdk.connect(home=home) as m:
        calls, reports = [await m.create(title, kind="swarm") for title in ("Calls", "Reports")]
        report = await m.create("Report", under=reports, retries=0)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: m.serve(call, under=calls))
            await m.result(await m.create("other", under=calls, key="other", input="other"))
            await m.serve(coordinate, under=reports, until_empty=True)
            assert (await m.ask("prune", **ALL))["kinds"]["task"] == 1
            may_go_on.append(True)
            await (m.answer(report, "f") if waits == "open" else m.redrive(report))
            await m.serve(coordinate, under=reports, until_empty=True)
            nursery.cancel_scope.cancel()
        assert await m.result(report) == "abcdef"
        assert paid == Counter([*"abcde", "other", *"e" * (waits == "failed")])
        assert (await m.ask("prune", **ALL))["kinds"]["task"] == 5


async def test_a_task_is_created_and_noted_in_one_entry(mesh):
    anna = mesh.anna
    maker = await anna.new("maker")
    await anna.do("claim", node=maker)
    before = anna.node.replica.table.last
    batch = await anna.do("values_create", tasks=[["a", {"key": "a"}]], made_by=maker)
    made = [batch["created"][0]["id"], await anna.new("b", key="b", made_by=maker)]
    assert anna.node.replica.table.last == before + 2
    for task in made:
        await finish(anna, task)
    assert not (await prune(anna))["done"]


async def test_a_command_of_mesh_work_keeps_what_it_creates_under_a_key(mesh):
    anna, job = mesh.anna, of_process("worker-1", Process(1, "1"))
    maker, unclaimed = await anna.new("maker"), await anna.new("unclaimed")
    await anna.do("claim", job, node=maker)
    made = [
        (await anna.do("create", session, title="made", **more))["id"]
        for session, more in (
            (job, {"key": "a"}),
            (job, {}),
            ("person", {"key": "b"}),
            ("person", {"key": "c", "made_by": unclaimed}),
            ("person", {"key": "d", "made_by": "a" * 26}),
        )
    ]
    for task in made:
        await finish(anna, task)
    await prune(anna)
    assert kept(anna, *made) == made[:1]


async def test_a_batch_is_known_by_its_record_and_not_by_its_titles(mesh):
    anna = mesh.anna
    first, second = [await anna.new(key, key=key, batch="march") for key in "ab"]
    one, _ = [await anna.new(f"Chapter {n}: text", key=f"c{n}", input="1") for n in (1, 2)]
    for task in (first, one):
        await finish(anna, task)
    await prune(anna)
    assert kept(anna, first, second, one) == [first, second]


@pytest.mark.parametrize("name", ["a:1", "long " * 60], ids=["plain", "hashed"])
@pytest.mark.parametrize("ended", [0, 1])
async def test_a_map_that_the_last_release_began_stays_whole_once_resumed(mesh, name, ended):
    anna = mesh.anna
    tasks = [
        await anna.new(f"{name[:30]} {at}: 1", key=f"map:{name}:{at}", input="1", batch=batch)
        for at, batch in enumerate((None, name))
    ]
    await finish(anna, tasks[ended])
    assert not (await prune(anna))["done"]


async def test_health_names_the_command_that_lets_held_back_work_go(mesh):
    anna = mesh.anna
    await fail(anna, await anna.new("holds nothing"))
    batch = [await anna.new(key, key=key, batch="-it's") for key in "abcd"]
    maker = await anna.new("maker")
    await anna.do("claim", node=maker)
    made = await finished(anna, key="made", made_by=maker)
    await anna.do("fail", node=maker, final=True)
    for task, end in zip(batch, (finish, finish, fail, fail), strict=True):
        await end(anna, task)
    assert not (await prune(anna))["done"]
    await mesh.close("anna")
    anna = await mesh.open("anna")
    (warning,) = await held_back(anna)
    *_, option, _, under = shlex.split(warning)
    assert "3 old tasks" in warning and option == "--batch=-it's"
    await anna.do("cancel", batch="-it's", under=under)
    (warning,) = await held_back(anna)
    assert warning.endswith(f"mesh cancel {maker[:8]}")
    await anna.do("cancel", node=maker[:8])
    assert await held_back(anna) == []
    await prune(anna)
    assert kept(anna, *batch, maker, made) == []


async def test_pruning_an_archived_subtree_by_name_keeps_what_a_task_has_made(mesh):
    anna = mesh.anna
    calls, maker = await anna.new("Calls", kind="swarm"), await anna.new("maker")
    await anna.do("claim", node=maker)
    made = await finished(anna, key="made", under=calls, made_by=maker)
    other = await finished(anna, under=calls)
    await anna.do("archive", node=calls)
    await prune(anna, node=calls)
    assert kept(anna, made, other) == [made]


@pytest.mark.full
async def test_a_failed_child_of_a_finished_task_keeps_no_sibling(tmp_path):
    async def call(task):
        if task.input == 0:
            raise sdk.Fail("no text")

    async def coordinate(task):
        with suppress(sdk.TaskFailed):
            await task.map("calls", range(3), under=calls)

    async with served(tmp_path / "a") as home, sdk.connect(home=home) as m:
        calls, reports = [await m.create(title, kind="swarm") for title in ("Calls", "Reports")]
        await m.create("Report", under=reports)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: m.serve(call, under=calls))
            await m.serve(coordinate, under=reports, until_empty=True)
            nursery.cancel_scope.cancel()
        pruned = await m.ask("prune", **ALL)
        assert (pruned["kinds"]["task"], pruned["staying"]) == (3, {"failed": 1})


async def test_a_confined_program_still_creates_under_a_key(tmp_path, monkeypatch):
    async with served(tmp_path / "a") as home, sdk.connect(home=home) as m:
        task = await m.create("maker")
        await m.claim(task)
        (tmp_path / "seat").mkdir()
        with closing(Relay()) as relay:
            seat = Seat(of_process("worker-1", Process(1, "1")), "1:1", task.id)
            node_socket.serve(relay, tmp_path / "seat", Home(home), seat)
            monkeypatch.setenv("MESH_TASK_ID", task.id)
            async with sdk.connect(home=tmp_path / "seat") as confined:
                assert not (await confined.create("part", under=task, key="a"))["existed"]
