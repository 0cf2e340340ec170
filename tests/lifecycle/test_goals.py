"""A goal binds the work below it."""

import json

import pytest

from mesh.core.sessions import Process
from mesh.core.workers import job_session
from mesh.features.tasks.finishing.reconciler import reconcile
from tests.mesh.features.members import mesh_of
from tests.mesh.features.tasks.goals.planning import fail, plan, propose, stages, subtask

WORKER = job_session(1, Process(1, "1"))


async def approved(member, goal, proposal):
    tasks = await propose(member, goal, proposal)
    await member.do("review", node=goal, approve=True)
    return tasks


@pytest.mark.parametrize("is_nested", [False, True])
async def test_a_cancellation_stops_the_runs_below_until_it_is_lifted(tmp_path, is_nested):
    """StackStorm 3442, Kibana 250526: children ran on. Cadence 4898: they started again."""
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        goal = await anna.new("Shop", breakdown=True, set=[["max_retries", "0"]])
        [task] = await approved(anna, goal, json.dumps([subtask("cart", breakdown=is_nested)]))
        if is_nested:
            [task] = await approved(anna, task, plan("sum"))
        assert (await anna.do("worker_claim", WORKER))["task"]["id"] == task
        await anna.do("cancel", node=goal)
        for _ in range(2):
            status = await anna.do("worker_status", WORKER, node=task, attempt=1, finished=True)
            assert status["state"] == "withdrawn"
            assert (await anna.do("worker_claim", WORKER))["task"] is None
            await reconcile(anna.node)
        assert await stages(anna, task) == ["waiting"]
        await anna.do("reopen", node=goal)
        assert (await anna.do("worker_claim", WORKER))["task"]["id"] == task


async def test_only_work_that_ends_after_a_cancellation_needs_a_person(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        goal = await anna.new("Shop", breakdown=True)
        early, late = await approved(anna, goal, plan("cart", "page"))
        await anna.do("done", "agent", node=early)
        await anna.do("claim", "agent", node=late)
        await anna.do("cancel", node=goal)
        await anna.do("done", "agent", node=late)
        [cause] = (await anna.do("report"))["causes"]
        assert (cause["code"], cause["needs_person"]) == ("despite_cancellation", True)
        assert [task["id"] for task in cause["tasks"]] == [late]
        await anna.do("comment", node=late, text="It can stay")
        assert (await anna.do("report"))["causes"] == []


@pytest.mark.parametrize("approval", ["on", "off"])
async def test_every_new_subtask_gets_the_gates_of_a_failed_one(tmp_path, approval):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        goal = await anna.new("Shop", breakdown=True, judge=True, set=[["max_retries", "0"]])
        [failing] = await approved(anna, goal, plan("schema"))
        await anna.do("gate_add", name="careful", human=True, on=failing)
        await fail(anna, failing)
        await anna.do("breakdown_approval", setting=approval)
        await anna.do("claim", "planner", node=goal)
        await anna.do("done", "planner", node=goal, subtasks=plan("table", "index"))
        if approval == "on":
            await anna.do("review", node=goal, approve=True)
        for _ in range(2):
            task = (await anna.do("ready", "agent", claim=True))["id"]
            assert (await anna.do("done", "agent", node=task))["stage"] == "review"
