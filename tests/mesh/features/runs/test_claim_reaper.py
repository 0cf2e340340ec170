"""The claim reaper: claims of dead sessions, and the results that they have spooled."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest
import trio

from mesh.core.sessions import Process
from mesh.core.workers import FREE_RELEASES_MAX, job_session
from mesh.features.automation import expiry
from mesh.features.runs import claim_reaper
from mesh.observe.process_tree import WORKER_MARKER
from mesh.observe.processes import identity, inspect_process
from mesh.storage import spool
from mesh.storage.worker_registry import Registration, registrations
from mesh.worknode.state.record_cache import RecordCache
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import mesh_of
from tests.mesh.features.single_node import single_node
from tests.waiting import until
from tests.work import counted

DEAD = Process(1, "never")
JOB = job_session(1, DEAD)


async def test_agents_whose_process_ended_long_ago_leave_the_tree(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with single_node(tmp_path) as mesh:
        node, here = mesh.context.node, inspect_process(os.getpid())
        assert here is not None
        for name, process in (("gone", "1:1"), ("here", here.process.text()), ("own", "")):
            await mesh.do("done", name, node=await mesh.new(name), process=process)
        await claim_reaper.archive_ended_agents(node)
        assert len(await mesh.do("list", kind="agent")) == 3, "they worked a moment ago"
        monkeypatch.setattr(claim_reaper, "ENDED_S", -1)
        await claim_reaper.archive_ended_agents(node)
        names = [agent["title"].partition(" ")[0] for agent in await mesh.do("list", kind="agent")]
        assert names == ["here", "own"]
        assert (await mesh.do("show", node="/gone"))["result"]["by"].startswith("gone at ")


async def test_repeated_crashes_use_up_a_task_s_attempts(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, statuses = mesh.anna, []
        task = await anna.new("huge", set=[["max_retries", 0]])
        for _ in range(FREE_RELEASES_MAX + 1):
            await anna.do("claim", JOB, node=task, process=DEAD.text())
            await claim_reaper.release_dead_claims(anna.node)
            statuses.append((await anna.do("show", node=task))["status"])
        assert statuses == [*["pending"] * FREE_RELEASES_MAX, "failed"]


async def test_dead_worker_s_command_is_killed_before_its_task_is_released(tmp_path: Path) -> None:
    worker = Process(os.getpid(), "earlier")
    session = job_session(1, worker)
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("task")
        await mesh.anna.do("worker_claim", session, process=worker.text())
        environment = {**os.environ, WORKER_MARKER: session}
        with subprocess.Popen(["sleep", "30"], env=environment) as orphan:  # noqa: ASYNC220
            await claim_reaper.release_dead_claims(mesh.anna.node)
            assert orphan.wait(5) == -9
        assert (await mesh.anna.do("worker_claim", "next"))["task"]["id"] == task


async def test_exclusive_task_with_an_unknown_outcome_waits_for_a_person(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("voters_add", who="anna")
        task = await anna.new("pay", exclusive=True)
        await anna.do("claim", JOB, node=task, process=DEAD.text())
        await claim_reaper.release_dead_claims(anna.node)
        assert await anna.do("ready") == []
        assert [question["task"]["id"] for question in await anna.do("questions")] == [task]
        await anna.do("answer", node=task, text="repeat")
        assert (await anna.do("ready", "b", claim=True))["id"] == task
        assert (await anna.do("worker_abandon", "b", node=task))["status"] == "blocked"


async def test_dead_worker_s_spooled_result_is_delivered_once(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, home = mesh.anna, mesh.anna.node.home.path
        task = await anna.new("task")
        await anna.do("claim", JOB, node=task, process=DEAD.text())
        entry = spool.SpoolEntry(JOB, task, 1, [], ("done", {"node": task, "result": "kept"}))
        for _ in range(2):
            spool.save(home, DEAD, entry).with_suffix(".partial").write_text('{"session')
            await claim_reaper.release_dead_claims(anna.node)
            view = await anna.do("show", node=task)
            assert (view["result"]["text"], view["alternates"]) == ("kept", [])
            assert list(spool.files(home)) == []


async def test_overdue_claim_is_kept_if_its_result_is_spooled(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await anna.new("task", set=[["max_duration", 0]])
        await anna.do("claim", "a", node=task)
        await trio.sleep(0.002)
        entry = spool.SpoolEntry("a", task, 1, [], ("done", {"node": task}))
        spool.save(anna.node.home.path, identity(os.getpid()), entry)
        await claim_reaper.release_dead_claims(anna.node)
        assert (await anna.do("show", node=task))["status"] == "claimed"


async def test_running_reaper_tidies_files_and_keeps_releasing(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, home = mesh.anna, mesh.anna.node.home.path
        Registration(home, DEAD).write()
        mesh.nursery.start_soon(claim_reaper.run_reaper, anna.node)
        mesh.nursery.start_soon(claim_reaper.prune_local_files, anna.node)
        await until(lambda: not registrations(home))
        await anna.do("claim", JOB, node=await anna.new("task"), process=DEAD.text())
        await until(lambda: not anna.node.tasks.claimed())


async def test_periodic_checks_do_not_load_tasks_whose_claims_are_in_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with single_node(tmp_path) as mesh:
        node, loaded = mesh.context.node, set()
        tasks = {id_bytes(await mesh.new(f"task {number}")) for number in range(3)}
        for _ in tasks:
            await mesh.do("ready", "ada", claim=True)
        assert node.tasks.claims_of(node.node_key).keys() == tasks
        get = RecordCache.get

        def counting_get(cache, item, *default):
            loaded.add(item)
            return get(cache, item, *default)

        monkeypatch.setattr(RecordCache, "get", counting_get)
        await claim_reaper.release_dead_claims(node)
        await expiry.clean_up(node)
        assert loaded, "the agent's record is read"
        assert not loaded & tasks


async def test_periodic_checks_cost_the_same_for_any_number_of_claims(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        node, calls = mesh.context.node, []
        for count in (1, 30):
            for number in range(count):
                await mesh.new("task")
                await mesh.do("ready", f"agent-{count}-{number}", claim=True)
            for _ in range(2):
                with counted() as work:
                    await claim_reaper.release_dead_claims(node)
                    await expiry.clean_up(node)
            calls.append(work.calls)
        assert len(node.tasks.claimed()) == 31
        assert calls[1] < 1.5 * calls[0]
