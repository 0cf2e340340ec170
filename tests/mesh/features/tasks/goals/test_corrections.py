"""Correcting a plan: follow-ups, requests for files, comments on siblings, and ended alerts."""

from __future__ import annotations

import json
import random
from contextlib import asynccontextmanager

import pytest
from attrs import evolve

from mesh.core.errors import Denied, PlanViolation, Precondition
from mesh.features.policy.plan_alerts import end_plan_alerts
from mesh.features.tasks.goals.file_requests import files_in
from mesh.operations.attempt_scope import attempt_token
from tests.mesh.features.members import Member, mesh_of
from tests.mesh.features.tasks.goals.planning import PLANNER, propose, stages, subtask

pytestmark = pytest.mark.full


async def confined(anna, task):
    await anna.do("claim", "job", node=task)
    token = attempt_token(anna.node.replica, {"session": "job", "process": "", "node": task})
    return Member(evolve(anna.context, token=token))


@asynccontextmanager
async def at_work(folder, approval="on"):
    """Yield a person, a goal, its two subtasks, and the confined agent of the first."""
    async with mesh_of(folder) as mesh:
        anna = mesh.anna
        goal = await anna.new("Prices", breakdown=True, label=["shop"])
        code, docs = await propose(anna, goal, json.dumps([subtask("code"), subtask("docs")]))
        await anna.do("review", node=goal, approve=True)
        await anna.do("breakdown_approval", setting=approval)
        yield anna, goal, code, docs, await confined(anna, code)


async def causes(anna):
    return [c["code"] for c in (await anna.do("report"))["causes"] if c["needs_person"]]


async def test_a_follow_up_blocks_nothing_and_stays_under_its_goals_rules(tmp_path):
    async with at_work(tmp_path) as (anna, goal, code, docs, agent):
        found = await agent.new("Mention it", discovered_from=[code])
        assert await agent.new("Mention it", discovered_from=[code]) == found
        await anna.do("done", "job", node=code)
        await anna.do("done", "job", node=docs)
        assert await stages(anna, code, goal, found) == ["done", "done", "review"]
        assert await causes(anna) == ["follow_up"]
        with pytest.raises(Precondition):
            await anna.do("resume", node=found)
        with pytest.raises(Precondition):
            await anna.do("claim", "job", node=found)
        with pytest.raises(Denied):
            await anna.do("review", PLANNER, node=found, approve=True)

        await anna.do("gate_add", name="look", human=True, on=goal, where="label=shop")
        await anna.do("review", node=found, approve=True)
        assert await stages(anna, found) == ["ready"]
        await anna.do("budget_set", node=goal, runs=1)
        assert not await anna.do("ready", "job")
        assert (await anna.do("show", node=found))["wait"]["code"] == "budget"
        await anna.do("budget_set", node=goal, runs=100)
        await anna.do("claim", "job", node=found)
        await anna.do("done", "job", node=found, commit="a" * 40, files=["manual"])
        assert [item["gates"] for item in await anna.do("review")] == [["look"]]


async def test_without_approval_only_a_follow_up_of_a_follow_up_waits(tmp_path):
    async with at_work(tmp_path, "off") as (anna, _, code, _, agent):
        first = await agent.new("Mention it", discovered_from=[code])
        await anna.do("done", "job", node=code)
        assert await stages(anna, first) == ["ready"]
        second = await (await confined(anna, first)).new("Translate it", discovered_from=[code])
        assert await stages(anna, second) == ["review"]
        await anna.do("review", node=second, reject="Not now")
        assert await stages(anna, second) == ["cancelled"]


async def test_other_creates_are_as_they_were(tmp_path):
    async with at_work(tmp_path) as (anna, _, code, docs, agent):
        for options in ({}, {"discovered_from": [code], "under": code}):
            assert (await agent.do("create", title="Part", **options))["parent"] == code
        free = await anna.new("Unconfined", session="job", discovered_from=[code])
        assert await stages(anna, free) == ["ready"]
        folder = (await agent.do("create", title="Found", discovered_from=[code]))["parent"]
        with pytest.raises(Denied):
            await agent.new("Unapproved", under=folder)
        with pytest.raises(Denied):
            await agent.new("Blocker", discovered_from=[code], set=[["blocks", docs]])


async def test_a_follow_up_of_a_task_without_a_goal_always_needs_a_person(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await anna.new("Code")
        await anna.do("breakdown_approval", setting="off")
        found = await (await confined(anna, task)).new("Mention it", discovered_from=[task])
        await anna.do("done", "job", node=task)
        assert await stages(anna, task, found) == ["done", "review"]


async def test_an_agent_comments_on_a_sibling_and_changes_nothing_else(tmp_path):
    async with at_work(tmp_path) as (anna, goal, _, docs, agent):
        await agent.do("comment", node=docs, text="The option is named --sum")
        assert "--sum" in str((await anna.do("show", node=docs))["fields"]["comments"])
        for other in (goal, await anna.new("Unrelated")):
            with pytest.raises(Denied):
                await agent.do("comment", node=other, text="Hello")
        with pytest.raises(Denied):
            await agent.do("update", node=docs, description="Do nothing")


async def test_a_person_grants_files_in_one_step_which_ends_the_alert(tmp_path):
    async with at_work(tmp_path) as (anna, _, code, _, agent):
        change = {"node": code, "commit": "a" * 40, "files": ["code.py", "setup.cfg"]}
        with pytest.raises(PlanViolation):
            await anna.do("done", "job", **change)
        await agent.do("ask", node=code, text="The entry point is there.\nFILES: setup.cfg")
        await end_plan_alerts(anna.node)
        assert sorted(await causes(anna)) == ["alert", "files"]
        [item] = await anna.do("review")
        assert (item["about"], item["files"]) == ("files", ["setup.cfg"])
        with pytest.raises(Denied):
            await anna.do("review", PLANNER, node=code, approve=True)

        await anna.do("review", node=code, approve=True)
        await end_plan_alerts(anna.node)
        assert not await causes(anna)
        shown = await anna.do("show", node=code)
        assert shown["stage"] == "ready" and shown["failure"] is None
        await anna.do("claim", "job", node=code)
        assert (await anna.do("done", "job", **change))["stage"] == "done"


async def test_an_alert_ends_when_its_task_is_done_within_the_plan(tmp_path):
    async with at_work(tmp_path) as (anna, _, code, *_):
        with pytest.raises(PlanViolation):
            await anna.do("done", "job", node=code, commit="a" * 40, files=["setup.cfg"])
        await anna.do("done", "job", node=code, commit="b" * 40, files=["code.py"])
        await end_plan_alerts(anna.node)
        assert not await causes(anna)


async def test_without_approval_the_third_request_needs_a_person(tmp_path):
    async with at_work(tmp_path, "off") as (anna, _, code, *_):
        for number, stage in enumerate(("ready", "ready", "needs_answer")):
            await anna.do("claim", "job", node=code)
            await anna.do("ask", "job", node=code, text=f"FILES: more{number}.py")
            assert await stages(anna, code) == [stage]
        assert await causes(anna) == ["plan_deviation", "files"]
        await anna.do("review", node=code, reject="Use what you have")
        [plan] = await anna.do("plan_show", on=code)
        assert plan["phases"][0]["files"] == ["code.py", "more0.py", "more1.py"]
        assert await stages(anna, code) == ["ready"]


@pytest.mark.parametrize("files", ["**", "ci/deploy.sh"])
async def test_no_agent_lifts_its_plan_or_one_above_it(tmp_path, files):
    async with at_work(tmp_path, "off") as (anna, goal, code, _, agent):
        await anna.do("plan_add", on=goal, phase=["work: *.py"])
        await agent.do("ask", node=code, text=f"FILES: {files}")
        assert await stages(anna, code) == ["needs_answer"]
        with pytest.raises(Precondition, match="a plan above it"):
            await anna.do("review", node=code, approve=True)


@pytest.mark.parametrize("seed", range(3))
def test_a_request_is_read_however_it_is_formatted_and_prose_is_none(seed):
    rng = random.Random(seed)
    for _ in range(200):
        paths = rng.sample(["a.py", "src/b_c.py", "app/[id]/page.tsx", ".env", "**/x"], 2)
        quote, label = rng.choice(["", "`"]), rng.choice(["FILES:", "**FILES:**", "- FILES:"])
        line = f"{label} {', '.join(quote + path + quote for path in paths)}{rng.choice(['', '.'])}"
        before = rng.choice(["", "May I?\n", "I need these. ", "Why?\r\n\r\n"])
        assert files_in(before + line + rng.choice(["", "\r\n", "\nThanks"])) == paths
        prose = rng.choice(["Which files: {}?", "PROFILES: {}", "FILES: ../{}", "FILES:\n{}"])
        assert not files_in(prose.format(paths[0]))


async def test_a_follow_up_does_not_hide_its_goals_further_subtasks(tmp_path):
    async with at_work(tmp_path) as (anna, goal, code, docs, agent):
        await anna.do("breakdown_judge", setting="on")
        found = await agent.new("Mention it", discovered_from=[code])
        assert [item["id"] for item in await anna.do("review", node=goal)] == [found]
        for task in (code, docs):
            await anna.do("done", "job", node=task)
        await propose(anna, goal, json.dumps([subtask("gap")]))
        assert [item["id"] for item in await anna.do("review", node=goal)] == [goal]
