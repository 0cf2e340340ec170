"""Judged goals: verdicts, their basis, further rounds, a second plan, and a person's decision."""

from __future__ import annotations

import json
import random

import pytest

from mesh.core.errors import Denied, Precondition, UsageError
from mesh.features.reporting.waiting import waits
from mesh.features.tasks.finishing.reconciler import reconcile
from mesh.features.tasks.goals.judgement import ROUNDS_MAX
from mesh.worker.agents.goal_workspace import goal_prompt
from tests.mesh.features.members import mesh_of
from tests.mesh.features.tasks.goals.planning import PLANNER, fail, plan, propose, stages, subtask

pytestmark = pytest.mark.full


CRITERIA = ["Prices are parsed", "The README no longer says UNSUPPORTED"]


async def finish(member, *tasks):
    for task in tasks:
        await member.do("done", "worker", node=task, result=f"Did {task[:4]}")


async def worked_goal(anna, **options):
    """Return a goal whose one subtask is done, and that subtask."""
    goal = await anna.new("Prices", breakdown=True, acceptance=CRITERIA, **options)
    [task] = await propose(anna, goal, plan("parser"))
    await anna.do("review", node=goal, approve=True)
    await finish(anna, task)
    return goal, task


async def begin_judging(member, goal):
    await member.do("claim", PLANNER, node=goal)
    return (await member.do("brief", node=goal))["planning"]["judging"]


async def find_met(member, goal):
    basis = (await begin_judging(member, goal))["basis"]
    await member.do("done", PLANNER, node=goal, met=basis, result="I ran it")


async def verdict(member, goal):
    judgement = (await member.do("show", node=goal))["judgement"]
    return judgement and judgement["verdict"]


async def prompt_of(member, goal):
    return goal_prompt(await member.do("show", node=goal), await member.do("brief", node=goal))


async def offers(member):
    return [task["id"] for task in await member.do("ready", PLANNER, runs_agent=True)]


async def test_a_judge_finds_a_gap_and_then_finds_the_goal_met(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        goal, task = await worked_goal(anna, judge=True)
        release = await anna.new("Release", after=[goal])
        await anna.do("gate_add", name="look", human=True, on=release)
        assert await stages(anna, goal, release) == ["ready", "waiting"]
        assert (await anna.do("show", node=goal))["wait"]["code"] == "judge"
        prompt = await prompt_of(anna, goal)
        assert prompt.startswith("You are judging")
        assert [prompt.count(text) for text in (*CRITERIA, f"Did {task[:4]}")] == [1, 1, 1]

        [gap] = await propose(anna, goal, plan("readme"))
        assert await stages(anna, goal, gap) == ["review", "paused"]
        assert await verdict(anna, goal) == "not_met"
        await anna.do("review", node=goal, approve=True)
        await finish(anna, gap)
        await anna.do("gate_add", name="look", human=True, on=goal)
        await find_met(anna, goal)
        assert await stages(anna, goal, release) == ["done", "ready"]
        shown = (await anna.do("show", node=goal))["judgement"]
        assert (shown["verdict"], shown["evidence"]) == ("met", "I ran it")
        status = await anna.do("worker_status", PLANNER, node=goal, attempt=3)
        assert status["state"] == "completed"
        assert goal not in await offers(anna)


async def test_the_report_shows_the_three_verdicts_apart(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        met, plain, unmet = [(await worked_goal(anna, judge=j))[0] for j in (True, False, True)]
        await find_met(anna, met)
        await propose(anna, unmet, plan("readme"))
        await reconcile(anna.node)
        goals = (await anna.do("report"))["goals"]
        assert {goal["id"]: goal["judgement"]["verdict"] for goal in goals} == {
            met: "met",
            plain: "not_judged",
            unmet: "not_met",
        }


async def test_the_nearest_setting_decides_and_only_a_person_sets_it(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        shop = await anna.new("Shop", kind="project")
        with pytest.raises(UsageError, match="only to a goal"):
            await anna.new("Task", judge=True)
        with pytest.raises(Denied):
            await anna.do("breakdown_judge", PLANNER, setting="on", on=shop)
        assert (await anna.do("breakdown_judge", setting="on", on=shop))["required"]
        inside, outside = (await worked_goal(anna, under=shop))[0], (await worked_goal(anna))[0]
        assert await stages(anna, inside, outside) == ["ready", "done"]
        await anna.do("breakdown_judge", setting="off", on=inside)
        assert await stages(anna, inside) == ["done"]
        assert await verdict(anna, inside) == "not_judged"


@pytest.mark.parametrize("change", ["reopened", "criteria", "added"])
async def test_a_verdict_covers_only_the_work_that_its_judge_saw(tmp_path, change):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        goal, task = await worked_goal(anna, judge=True)

        async def alter(text):
            if change == "reopened":
                await anna.do("update", node=task, status="pending")
                await finish(anna, task)
            elif change == "criteria":
                await anna.do("update", node=goal, set=[["acceptance_criteria", text]])
            else:
                await finish(anna, await anna.new(text, under=goal))

        basis = (await begin_judging(anna, goal))["basis"]
        await alter("During the run")
        await anna.do("done", PLANNER, node=goal, met=basis, result="I ran it")
        assert await stages(anna, goal) == ["ready"]
        await find_met(anna, goal)
        assert await verdict(anna, goal) == "met"
        await alter("After the verdict")
        assert await verdict(anna, goal) == "not_judged"


async def test_after_three_rounds_a_person_decides(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        goal, _ = await worked_goal(anna, judge=True)
        await anna.do("breakdown_approval", setting="off")
        for number in range(ROUNDS_MAX):
            await propose(anna, goal, plan(f"gap{number}"))
            await finish(anna, *await offers(anna))
        assert await stages(anna, goal) == ["review"] and "Gap2" not in await anna.titles()
        [item] = await anna.do("review")
        assert item["about"] == "goal"
        assert "Gap2" in (await anna.do("show", node=goal))["judgement"]["evidence"]
        [cause] = (await anna.do("report"))["causes"]
        assert (cause["code"], cause["needs_person"]) == ("not_met", True)
        with pytest.raises(Denied):
            await anna.do("review", PLANNER, node=goal, approve=True)
        await anna.do("review", node=goal, approve=True)
        shown = await anna.do("show", node=goal)
        assert (shown["stage"], shown["judgement"]["summary"]) == (
            "done",
            "met, as a person decided",
        )


@pytest.mark.parametrize("judge", [True, False])
async def test_a_person_rejects_a_finished_goal_and_no_judge_overrules_that(tmp_path, judge):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        goal, _ = await worked_goal(anna, judge=judge)
        if judge:
            await find_met(anna, goal)
        assert await stages(anna, goal) == ["done"]
        await anna.do("review", node=goal, reject="Negative prices crash")
        assert (await prompt_of(anna, goal)).count("Negative prices crash") == 1
        if judge:
            await find_met(anna, goal)
        assert await stages(anna, goal) == ["ready"] and await verdict(anna, goal) == "not_met"
        [fix] = await propose(anna, goal, plan("negative"))
        await anna.do("review", node=goal, approve=True)
        with pytest.raises(Precondition):
            await anna.do("review", node=goal, approve=True)
        await finish(anna, fix)
        if judge:
            await find_met(anna, goal)
        assert await stages(anna, goal) == ["done"]
        assert await verdict(anna, goal) == ("met" if judge else "not_judged")


async def test_a_person_decides_if_no_agent_can_judge(tmp_path, monkeypatch):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        goal, _ = await worked_goal(anna, judge=True, set=[["max_retries", "0"]])
        assert not (await anna.do("show", node=goal))["wait"]["needs_person"]
        monkeypatch.setattr(waits, "LASTING_MS", -1)
        assert (await anna.do("show", node=goal))["wait"]["needs_person"]
        await begin_judging(anna, goal)
        await anna.do("fail", PLANNER, node=goal, reason="the agent gave no verdict")
        assert await stages(anna, goal) == ["failed"] and not await offers(anna)
        await anna.do("review", node=goal, approve=True)
        assert await stages(anna, goal) == ["done"]


async def test_a_subtask_that_fails_for_good_goes_to_the_planner_once(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        goal = await anna.new("Prices", breakdown=True, judge=True, set=[["max_retries", "0"]])
        proposal = json.dumps([subtask("api"), subtask("page", after=["api"]), subtask("docs")])
        api, page, docs = await propose(anna, goal, proposal)
        await anna.do("review", node=goal, approve=True)
        await fail(anna, api)
        assert await stages(anna, api, page) == ["failed", "waiting"]
        assert not any(cause["needs_person"] for cause in (await anna.do("report"))["causes"])
        await finish(anna, docs)
        assert await stages(anna, goal, api, page) == ["ready", "cancelled", "cancelled"]
        assert "The API does not exist" in await prompt_of(anna, goal)

        [second] = await propose(anna, goal, plan("table"))
        await anna.do("review", node=goal, approve=True)
        await fail(anna, second)
        assert await stages(anna, goal, second) == ["waiting", "failed"]
        assert (await anna.do("show", node=second))["wait"]["needs_person"]


@pytest.mark.parametrize("judge", [True, False])
async def test_a_failure_goes_to_a_person_if_unjudged_or_needed_elsewhere(tmp_path, judge):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        goal = await anna.new("Prices", breakdown=True, judge=judge, set=[["max_retries", "0"]])
        [task] = await propose(anna, goal, plan("api"))
        await anna.do("review", node=goal, approve=True)
        if judge:
            await anna.new("Elsewhere", after=[task])
        await fail(anna, task)
        assert await stages(anna, goal, task) == ["waiting", "failed"]
        assert (await anna.do("show", node=task))["wait"]["needs_person"]


async def test_a_judge_waits_for_the_budget(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        goal, _ = await worked_goal(anna, judge=True)
        await anna.do("budget_set", node=goal, runs=1)
        assert not await offers(anna)
        assert (await anna.do("show", node=goal))["wait"]["code"] == "budget"


async def test_the_prompt_of_many_long_summaries_stays_small(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, rng = mesh.anna, random.Random(0)
        goal = await anna.new("Prices", breakdown=True, judge=True)
        tasks = await propose(anna, goal, plan(*(f"t{number}" for number in range(12))))
        await anna.do("review", node=goal, approve=True)
        for task in tasks:
            await anna.do("done", "worker", node=task, result=rng.randbytes(2_000).hex())
        assert len((await prompt_of(anna, goal)).encode()) < 12_000


async def test_the_node_refuses_an_older_workers_contradiction(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        goal, _ = await worked_goal(anna := mesh.anna, judge=True)
        await anna.do("update", node=goal, set=[["acceptance_criteria", "- Fast\n- Documented"]])
        basis = (await begin_judging(anna, goal))["basis"]
        with pytest.raises(Precondition, match="'Documented' unticked"):
            await anna.do(
                "done", PLANNER, node=goal, met=basis, result="- [x] Fast\n- [ ] Documented"
            )
        assert await verdict(anna, goal) is None


async def test_a_judge_is_told_of_changed_tests(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        goal, _ = await worked_goal(anna := mesh.anna, judge=True)
        brief = await anna.do("brief", node=goal)
        flags = {brief["planning"]["judging"]["subtasks"][0]["id"]: ["changed tests: test_tax.py"]}
        prompt = goal_prompt(await anna.do("show", node=goal), {**brief, "flags": flags})
        assert "Flag: changed tests: test_tax.py" in prompt
