"""Every machine lists every worker, and a frozen worker is given no task."""

import time

import pytest
import trio
import trio.testing
from attrs import evolve

from cli.output.workers import worker_list
from mesh.features.agents.registry import profile_field, profile_writes
from mesh.features.runs import own_workers, paused_workers, published_workers, takers
from mesh.features.runs import worker_list as listing
from mesh.features.runs.worker_queue import WorkerQueue
from mesh.node.stalls import Stalls
from mesh.storage.loop_registry import Trouble
from mesh.storage.worker_status import RunningStep
from tests.mesh.features.members import Member, mesh_of
from tests.mesh.features.statuses import PlayedWorker
from tests.waiting import until

pytestmark = pytest.mark.full


@pytest.fixture(autouse=True)
def _publish_at_once(monkeypatch):
    monkeypatch.setattr(takers, "PUBLISH_AFTER_MS", 0)


async def published(mesh, member, reader, *keys):
    await paused_workers.publish(member.node)
    await takers.publish(member.node)
    await mesh.agree(member, reader)
    return await listed(reader, *keys)


async def listed(member, *keys, **args):
    return [tuple(it[key] for key in keys) for it in await member.do("worker_list", **args)]


@pytest.mark.parametrize("is_command", [False, True])
async def test_another_machine_lists_a_worker_through_its_life(tmp_path, is_command):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        swarm = await anna.new("Uploads", kind="swarm")
        worker = PlayedWorker(anna, is_command=is_command, under="/Uploads", version="v7")
        await worker.take()
        found = await published(mesh, anna, ben, "node", "swarm", "version", "jobs", "state")
        assert found == [("anna", "/acme/Uploads", "v7", 2, "idle")]
        task = await anna.new("one", under=swarm)
        assert await worker.take() == task
        before = profile_field(anna.node.replica, anna.node.node_key, published_workers.FIELD)
        worker.beat(busy=1)
        assert await published(mesh, anna, ben, "state", "busy") == [("busy", 1)]
        assert (
            profile_field(ben.node.replica, anna.node.node_key, published_workers.FIELD) == before
        )
        entries = anna.node.replica.table.last
        worker.beat()
        await published(mesh, anna, ben)
        assert anna.node.replica.table.last == entries, "a beat costs no entry"
        worker.freeze()
        ((state, runs),) = await published(mesh, anna, ben, "state", "runs")
        assert (state, [run["task"]["id"] for run in runs]) == ("frozen", [task])
        worker.beat()
        worker.file.write("no quota" if is_command else Trouble(pause="no quota"))
        assert await published(mesh, anna, ben, "state", "reason") == [("paused", "no quota")]
        assert "has paused: no quota" in worker_list(await ben.do("worker_list"))
        await worker.end()
        assert await published(mesh, anna, ben, "state") == await listed(anna, "state") == []


@pytest.mark.parametrize("is_command", [False, True])
async def test_a_frozen_worker_gets_no_task_until_it_asks_again(tmp_path, is_command):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        connected = Member(evolve(anna.context, has_listener=True))
        worker = PlayedWorker(connected, is_command=is_command)
        taken = []

        async def wait():
            taken.append(await worker.take(seconds=60))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait)
            await until(lambda: anna.node.services.get(WorkerQueue).waiters)
            await trio.testing.wait_all_tasks_blocked()
            worker.freeze()
            task = await anna.new("one")
        assert taken == [None]
        assert await worker.take() == task
        assert await listed(anna, "state") != [("frozen",)]


async def test_only_a_silence_that_the_node_has_witnessed_freezes(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        worker = PlayedWorker(mesh.anna)
        worker.fall_silent(own_workers.FROZEN_S - 5)
        assert await listed(mesh.anna, "state") == [("idle",)]
        now_s = trio.current_time()
        mesh.anna.node.services.get(Stalls)._latest = now_s - 100, now_s
        worker.fall_silent(105)
        assert await listed(mesh.anna, "state") == [("idle",)], "both have stood still"
        worker.fall_silent(101 + own_workers.FROZEN_S)
        assert await listed(mesh.anna, "state") == [("frozen",)]


async def test_a_half_written_status_keeps_the_last_one(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        worker = PlayedWorker(mesh.anna, version="v1")
        assert await listed(mesh.anna, "version") == [("v1",)]
        worker.file.write_status('{"under": nu')
        assert await listed(mesh.anna, "version") == [("v1",)]


async def test_others_see_only_slow_steps_below_a_swarm_with_alert_after(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        swarm = await anna.new("Uploads", kind="swarm")
        await anna.new("one", under=swarm)
        worker = PlayedWorker(anna, under=swarm)
        task = await worker.take()

        async def steps_after(age_ms):
            worker.beat(steps=(RunningStep(task, "embed", int(1_000 * time.time()) - age_ms),))
            found = [*await published(mesh, anna, ben, "runs"), *await listed(anna, "runs")]
            return [runs[0]["step"] for (runs,) in found]

        assert await steps_after(published_workers.SLOW_STEP_MS) == [None, "embed"]
        await anna.do("update", node=swarm, set=[["alert_after", "2m"]])
        assert await steps_after(published_workers.SLOW_STEP_MS - 30_000) == [None, "embed"]
        assert await steps_after(published_workers.SLOW_STEP_MS) == ["embed", "embed"]


async def test_the_workers_of_a_stopped_machine_are_away_and_then_forgotten(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        await PlayedWorker(ben).take()
        assert await published(mesh, ben, anna, "state") == [("idle",)]
        monkeypatch.setattr(listing, "is_unresponsive", lambda _, key: key == ben.node.node_key)
        assert await listed(anna, "state") == [("away",)]
        monkeypatch.setattr(listing, "AWAY_S_MAX", -1)
        assert await listed(anna, "state") == []


async def test_a_subtree_has_the_workers_above_it_and_its_token_does_not(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        mine, other = [await anna.new(title, kind="swarm") for title in ("Mine", "Other")]
        for under in (None, mine, other, "/Gone"):
            PlayedWorker(anna, under=under)
        assert await listed(anna, "swarm", under=mine) == [("/acme",), ("/acme/Mine",)]
        assert await listed(await anna.with_token(under=mine), "swarm") == [("/acme/Mine",)]


async def test_many_workers_fit_with_the_frozen_first_and_bad_rows_are_skipped(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        workers = [PlayedWorker(anna) for _ in range(60)]
        workers[-1].freeze()
        states = await published(mesh, anna, ben, "state")
        assert states[0] == ("frozen",) and 25 < len(states) < 60
        good = published_workers.rows_of(anna.node, own_workers.own_workers(anna.node))[0]
        changes = [{key: [[]]} for key in good] + [{"steps": [["a", "b", 2**60]]}, {"under": "x"}]
        rows = [7, *({**good, **change} for change in changes), good]
        field = published_workers.FIELD
        await anna.node.submit(profile_writes(anna.node.replica, field, rows, node_name="anna"))
        await mesh.agree(anna, ben)
        assert await listed(ben, "state") == [("frozen",)]
