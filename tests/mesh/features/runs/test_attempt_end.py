"""Ending an attempt and claiming the next task in one call, and watching a claim."""

import pytest
import trio
from attrs import evolve

from mesh.core.errors import Precondition, UsageError
from mesh.features.index.service import current_index, index_of
from mesh.features.runs import claim_reaper, claim_status, running_tasks
from tests.mesh.features.members import Member, mesh_of
from tests.waiting import until

pytestmark = pytest.mark.full


ANY = [["skip", []]]
SHA = "a" * 40


def entries(member):
    return len(member.node.replica.table.hlcs)


async def claimed(member, title="first", **options):
    task = await member.new(title, **options)
    assert (await member.do("worker_claim", "job"))["task"]["id"] == task
    return task


async def finish(member, task, *records, wanted=ANY, begin=None, **done):
    calls = [*map(list, records), ["done", {"node": task, **done}]]
    return await member.do(
        "worker_finish", "job", node=task, attempt=1, calls=calls, next=wanted, begin=begin
    )


async def test_usage_a_long_result_and_the_claim_of_a_dependant_share_one_entry(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        task = await claimed(anna)
        await anna.new("unrelated", priority="3")
        dependant = await anna.new("dependant", after=[task], priority="0")
        before, usage = entries(anna), ("usage_record", {"node": task, "input_tokens": 7})
        finished = await finish(anna, task, usage, result="two\nlines")
        assert entries(anna) == before + 1
        assert (finished["state"], finished["next"]["task"]["id"]) == ("completed", dependant)
        await mesh.agree(anna, ben)
        assert (await ben.do("show", node=task))["result"]["document"]
        assert (await ben.do("show", node=dependant))["stage"] == "running"


async def test_a_failure_may_be_the_first_use_of_the_index_after_a_restart(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        task = await claimed(mesh.anna)
        await current_index(mesh.anna.node)
        index_of(mesh.anna.node).close()
        await mesh.close("anna")
        anna = await mesh.open("anna")
        calls = [["fail", {"node": task, "reason": "too hard"}]]
        finished = await anna.do("worker_finish", "job", node=task, attempt=1, calls=calls)
        assert finished["state"] == "failed"


async def test_a_repeated_call_writes_nothing_and_returns_the_claim_even_unasked(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task, second, _ = await claimed(anna), await anna.new("second"), await anna.new("third")
        await finish(anna, task)
        before = entries(anna)
        for wanted in (ANY, None):
            again = await finish(anna, task, wanted=wanted)
            assert (again["is_performed"], again["next"]["task"]["id"]) == (False, second)
        assert entries(anna) == before


async def test_nothing_is_claimed_unasked_after_a_refusal_or_beyond_the_budget(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        project = await anna.new("project", kind="project")
        await anna.do("budget_set", node=project, tokens=100)
        task = await claimed(anna, under=project)
        await anna.new("second", under=project)
        assert (await finish(anna, task, wanted=None))["next"] is None

        task = (await anna.do("worker_claim", "job"))["task"]["id"]
        third = await anna.new("third", under=project)
        with pytest.raises(Precondition):
            await finish(anna, task, ("gate_verdict", {"node": task}))
        with pytest.raises(UsageError):
            await finish(anna, task, ("down", {}))
        with pytest.raises(UsageError):
            await finish(anna, task, wanted=[["colour", "red"]])
        assert (await anna.do("show", node=task))["stage"] == "running"

        finished = await finish(anna, task, ("usage_record", {"node": task, "input_tokens": 100}))
        assert (finished["state"], finished["next"]) == ("completed", None)
        assert (await anna.do("show", node=third))["claim"] is None


async def test_an_exclusive_task_is_neither_claimed_nor_overtaken(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("voters_add", who=anna.node.node_key.hex())
        task = await claimed(anna)
        urgent = await anna.new("deploy", exclusive=True, priority="0")
        await anna.new("plain")
        assert (await finish(anna, task))["next"] is None
        assert (await anna.do("worker_claim", "job"))["task"]["id"] == urgent


async def test_a_cancelled_task_gets_no_result(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task, _ = await claimed(anna), await anna.new("second")
        await anna.do("cancel", node=task)
        finished = await finish(anna, task)
        assert finished == {"is_performed": False, "state": "withdrawn", "next": None}


@pytest.mark.parametrize("ending", ["cancel", "archive", "release"])
async def test_a_stream_sleeps_until_its_claim_ends(tmp_path, monkeypatch, ending):
    told, looks, real = [], [], claim_status.claim_state

    async def emit(item):
        told.append(item["state"])

    async def watch():
        streamed = Member(evolve(anna.context, has_listener=True, emit=emit))
        await streamed.do("worker_watch", "job", node=task, attempt=1)

    monkeypatch.setattr(claim_status, "claim_state", lambda *a: looks.append(a) or real(*a))
    monkeypatch.setattr(running_tasks, "RUNNING_S", 0)
    async with mesh_of(tmp_path) as mesh, trio.open_nursery() as nursery:
        anna = mesh.anna
        project, other = [await anna.new(name, kind="project") for name in ("mine", "other")]
        task = await claimed(anna, under=project)
        await claim_reaper._reap(anna.node)
        nursery.start_soon(watch)
        await until(lambda: told == ["held"])
        looks.clear()
        for number in range(3):
            await anna.do("update", node=other, set=[["title", f"other {number}"]])
            await claim_reaper._reap(anna.node)
        assert not looks

        force = {"force": True} if ending == "release" else {}
        await anna.do(ending, node=project if ending == "archive" else task, **force)
        await claim_reaper._reap(anna.node)
        await until(lambda: told == ["held", "withdrawn"])
        assert (await anna.do("worker_claim", "idle"))["task"] is None
        await anna.do("worker_status", "job", node=task, attempt=1, finished=True)
        assert not anna.node.services.get(running_tasks.RunningTasks)._by_task
        if ending == "release":
            assert (await anna.do("worker_claim", "idle"))["task"]["id"] == task


async def test_the_next_task_s_target_and_branch_share_the_entry_of_its_claim(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task, second = await claimed(anna), await anna.new("Draw the logo")
        before, begin = entries(anna), [["target", "main"]]
        finished = await finish(anna, task, begin=begin)
        assert entries(anna) == before + 1
        branch, start = f"mesh/{second[:8]}-draw-the-logo", finished["next"]["start"]
        assert (start["branch"], start["recorded_branch"]) == (None, branch)
        assert (await anna.do("show", node=second))["fields"]["branch"] == branch

        goal = await anna.new("goal", set=[["breakdown", True]])
        finished = await finish(
            anna, second, wanted=[["runs_agent", True]], begin=begin, commit=SHA
        )
        assert (finished["state"], finished["next"]["task"]["id"]) == ("delivered", goal)
        assert "start" not in finished["next"]
