"""Every automatic return that uses no attempt has a limit."""

from __future__ import annotations

import pytest
from attrs import evolve

from mesh.core.sessions import Process
from mesh.core.workers import job_session
from mesh.features.runs import worker_queue
from mesh.features.runs.claim_reaper import release_dead_claims
from mesh.features.tasks.outcomes import reruns
from mesh.swarm import offers
from tests.mesh.features.members import Member, mesh_of

pytestmark = pytest.mark.integration


async def stage_of(member, task):
    return (await member.do("show", node=task))["stage"]


async def runs_of_a_script_that_adds_a_subtask(member, task, titles=("announce",) * 9):
    for run, title in enumerate(titles, 1):
        await member.do("claim", node=task, session="script")
        subtask = await member.new(title, under=task)
        await member.do("done", node=task, session="script")
        if await stage_of(member, task) != "done":
            # The script may call `mesh done` twice.
            await member.do("done", node=task, session="script")
            assert await stage_of(member, task) == "waiting"
        await member.do("done", node=subtask, session="other")
        if await stage_of(member, task) == "done":
            return run
    return None


async def test_a_task_that_always_gains_a_subtask_ends(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("release")
        assert await runs_of_a_script_that_adds_a_subtask(mesh.anna, task) == 3
        await mesh.anna.do("reopen", node=task)
        assert await runs_of_a_script_that_adds_a_subtask(mesh.anna, task) == 3


@pytest.mark.parametrize(
    ("titles", "runs"),
    [
        ("aaaa", 3),
        ("ababab", 5),
        pytest.param([f"stage {n}" for n in range(60)], 50, marks=pytest.mark.full),
    ],
)
async def test_a_task_at_either_limit_is_flagged_until_it_ends_by_itself(tmp_path, titles, runs):
    async with mesh_of(tmp_path) as mesh:
        anna, task = mesh.anna, await mesh.anna.new("release")
        assert await runs_of_a_script_that_adds_a_subtask(anna, task, titles) == runs
        [flagged] = (await anna.do("report"))["flagged"]
        assert (flagged["id"], flagged["flags"][0]["code"]) == (task, "run_limit")
        await anna.do("reopen", node=task)
        assert await runs_of_a_script_that_adds_a_subtask(anna, task, "abcd") is None
        await anna.do("done", node=task, session="script")
        assert (await anna.do("show", node=task))["flags"] == []


async def test_only_so_many_interruptions_are_free_but_any_number_of_releases(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, limit = mesh.anna, reruns.RERUNS_MAX[reruns.INTERRUPTED]
        task = await anna.new("task", set=[["max_retries", "0"]])
        for ending in ["release"] * (limit + 1) + ["worker_abandon"] * (limit + 1):
            assert await stage_of(anna, task) == "ready"
            await anna.do("claim", node=task, session="job")
            await anna.do(ending, node=task, session="job")
        assert await stage_of(anna, task) == "failed"


@pytest.mark.quick
async def test_only_crashes_count_towards_the_limit_on_crashes(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await anna.new("task", set=[["max_retries", "0"]])
        for number, is_crash in enumerate([False] * 3 + [True] * 3):
            assert await stage_of(anna, task) == "ready"
            # No process has such an id.
            process = Process(5_000_000 + number, "1")
            job = {"session": job_session(1, process), "node": task}
            await anna.do("claim", process=process.text(), **job)
            await (release_dead_claims(anna.node) if is_crash else anna.do("release", **job))
        assert await stage_of(anna, task) == "failed"


@pytest.mark.full
async def test_a_task_that_brings_down_its_machines_fails(tmp_path, monkeypatch):
    monkeypatch.setattr(worker_queue, "FREE_TAKEOVERS_MAX", 1)
    async with mesh_of(tmp_path) as mesh:
        members = [mesh.anna, await mesh.join("ben"), await mesh.join("cleo")]
        task = await mesh.anna.new("task", set=[["max_retries", "0"]])
        monkeypatch.setattr(type(mesh.anna.node.beats), "is_lease_expired", lambda *_, **__: True)
        monkeypatch.setattr(offers, "missing", lambda *_: [one.node.node_key for one in members])
        claims = []
        for member in members:
            await mesh.agree(*members)
            worker = Member(evolve(member.context, has_listener=True))
            claim = await worker.do("worker_claim", session="job", seconds=15, until_empty=True)
            claims.append(claim["task"])
        assert [claim is not None for claim in claims] == [True, True, False]
        assert await stage_of(members[-1], task) == "failed"
