"""Goals: proposing a breakdown, deciding on it, and completion by the subtasks."""

from __future__ import annotations

import json
import random
from pathlib import Path

import pytest

from mesh.core.errors import Denied, PlanViolation, Precondition
from mesh.features.tasks.finishing.reconciler import reconcile
from mesh.features.tasks.goals.proposal import (
    DEPTH_MAX,
    SUBTASKS_MAX,
    InvalidProposal,
    parse_proposal,
)
from mesh.worker.agents.planning import planning_prompt
from tests.mesh.features.members import mesh_of
from tests.mesh.features.tasks.goals.planning import PLANNER, PROPOSAL, propose, stages, subtask

pytestmark = pytest.mark.full


@pytest.mark.parametrize(
    ("proposal", "error"),
    [
        ("[{'title': 1}]", "not valid JSON"),
        ('["\\ud800"]', "not valid JSON"),
        ([], "at least one"),
        (["Do it"], "must be an object"),
        ([{"title": "A"}], "lacks acceptance_criteria and files"),
        ([subtask("a", max_retries=99)], "'max_retries' is not one of"),
        ([subtask("a", files=["../x"])], "not a valid file pattern"),
        ([subtask("a", files=["*.{c,h}"])], "braces"),
        ([subtask("a", after=["b"])], "no subtask's ref"),
        ([subtask("a", after=["B"]), subtask("b", depends_on="a")], "cycle"),
        ([subtask("a"), subtask("a")], "several subtasks"),
        ([subtask(f"t{n}") for n in range(SUBTASKS_MAX + 1)], "the limit is"),
        ([subtask(f"t{n}", description="x" * 7_000) for n in range(15)], "bytes"),
        ([subtask("a", breakdown=True)], "nest at most"),
    ],
)
def test_a_wrong_proposal_is_refused_with_its_cause(proposal: object, error: str):
    with pytest.raises(InvalidProposal, match=error):
        parse_proposal(
            proposal if isinstance(proposal, str) else json.dumps(proposal), may_nest=False
        )


@pytest.mark.parametrize("seed", range(3))
def test_any_damaged_proposal_is_refused_or_is_a_valid_graph(seed: int):
    rng, values = random.Random(seed), [None, True, 1, 1.5, "", "t0", "t1", [], ["t2"], [[]], {}]
    for _ in range(200):
        tasks = [subtask(f"t{n}", after=[f"t{m}" for m in range(n)]) for n in range(3)]
        rng.choice(tasks)[rng.choice([*tasks[0], "breakdown", "id"])] = rng.choice(values)
        try:
            parsed = parse_proposal(json.dumps(tasks), may_nest=True)
        except InvalidProposal:
            continue
        done: set[str] = set()
        for _ in parsed:
            done |= {task.ref for task in parsed if done.issuperset(task.after)}
        assert len(done) == 3 and all(task.title and task.files for task in parsed)


async def test_an_executive_approves_and_the_subtasks_complete_the_goal(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        goal = await anna.new("Prices", breakdown=True, label=["shop"])
        after = await anna.new("Release", after=[goal])
        await anna.do("gate_add", name="look", human=True, on=goal)
        ben, cleo = (
            await mesh.join("ben", role="implementation"),
            await mesh.join("cleo", role="executive"),
        )
        parser, total = await propose(ben, goal)
        assert await stages(ben, goal, parser, total) == ["review", "paused", "waiting"]
        assert (await ben.do("show", node=parser))["wait"]["code"] == "breakdown"
        with pytest.raises(Precondition, match="breakdown"):
            await ben.do("resume", node=parser)
        await mesh.agree(anna, ben, cleo)
        for member, session in ((ben, ""), (anna, PLANNER)):
            with pytest.raises(Denied):
                await member.do("review", session, node=goal, approve=True)

        await cleo.do("review", node=goal, approve=True)
        await mesh.agree(anna, ben, cleo)
        assert await stages(ben, goal, parser, total) == ["waiting", "ready", "waiting"]
        assert (await ben.do("show", node=parser))["fields"]["labels"] == ["shop"]
        (tmp_path / ".git").mkdir()
        with pytest.raises(PlanViolation):
            await ben.do("plan_check", paths=["total.py"], on=parser, folder=str(tmp_path))

        for task in (parser, total):
            await anna.do("done", node=task, override="by hand")
        assert (await anna.do("backlog", PLANNER, runs_agent=True))["claimed"] == 1
        assert await stages(anna, goal, after) == ["done", "ready"]
        assert goal not in [task["id"] for task in (await anna.do("gate_list"))["unattested"]]


async def test_a_rejection_reaches_the_planner_and_uses_no_attempt(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        goal = await anna.new("Prices", breakdown=True, set=[["max_retries", "0"]])
        parser, _ = await propose(anna, goal)
        await anna.do("review", node=goal, reject="One task is enough")
        assert await stages(anna, goal, parser) == ["ready", "cancelled"]
        prompt = planning_prompt(
            await anna.do("show", node=goal), await anna.do("brief", node=goal)
        )
        assert "One task is enough" in prompt and "parser.py" in prompt
        assert len(await propose(anna, goal, json.dumps([subtask("parser")]))) == 1


async def test_only_agent_workers_take_a_goal_and_none_completes_it_itself(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        goal = await anna.new("Prices", breakdown=True)
        assert await anna.do("ready", PLANNER, claim=True) is None
        assert (await anna.do("show", node=goal))["wait"]["code"] == "goal"
        assert (await anna.do("ready", PLANNER, claim=True, runs_agent=True))["id"] == goal
        with pytest.raises(Precondition, match="is a goal"):
            await anna.do("done", PLANNER, node=goal)
        with pytest.raises(InvalidProposal):
            await anna.do("done", PLANNER, node=goal, subtasks="[]")
        assert len(await anna.do("list", kind="task")) == 1


async def test_without_approval_goals_nest_to_a_limit_and_a_reopened_one_is_planned_again(
    tmp_path: Path,
):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        with pytest.raises(Denied):
            await anna.do("breakdown_approval", PLANNER, setting="off")
        await anna.do("breakdown_approval", setting="off")
        goals, nested = [await anna.new("Shop", breakdown=True)], [subtask("part", breakdown=True)]
        while not await anna.do("breakdown_check", node=goals[-1], subtasks=json.dumps(nested)):
            await propose(anna, goals[-1], json.dumps(nested))
            goals += [task["id"] for task in await anna.do("ready")]
        assert len(goals) == DEPTH_MAX
        await propose(anna, goals[-1], json.dumps([subtask("leaf")]))
        await anna.do("done", node=(await anna.do("ready"))[0]["id"])
        for _ in goals:
            await reconcile(anna.node)
        assert set(await stages(anna, *goals)) == {"done"}
        await anna.do("reopen", node=goals[0])
        assert await stages(anna, goals[0]) == ["ready"]


async def test_of_two_breakdowns_made_in_a_partition_one_remains(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        goal = await mesh.anna.new("Prices", breakdown=True)
        await mesh.join("ben")
        await mesh.close("ben")
        proposed = await propose(mesh.anna, goal)
        await mesh.close("anna")
        ben = await mesh.open("ben")
        proposed += await propose(ben, goal)
        anna = await mesh.open("anna")
        await ben.node.find_all(anna.node.listen_addresses, "ticket")
        await mesh.agree(anna, ben)
        await anna.do("review", node=goal, approve=True)
        assert sorted(await stages(anna, *proposed)) == ["cancelled"] * 2 + ["ready", "waiting"]


async def test_a_breakdown_that_arrives_after_the_approval_is_cancelled(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        goal = await mesh.anna.new("Prices", breakdown=True)
        await mesh.join("ben")
        await mesh.close("anna")
        await mesh.close("ben")
        late = await propose(await mesh.open("ben"), goal)
        await mesh.close("ben")
        anna = await mesh.open("anna")
        approved = await propose(anna, goal)
        await anna.do("review", node=goal, approve=True)
        ben = await mesh.open("ben")
        await ben.node.find_all(anna.node.listen_addresses, "ticket")
        await mesh.agree(anna, ben)
        await reconcile(anna.node)
        assert await stages(anna, *late) == ["cancelled"] * 2
        assert await stages(anna, *approved) == ["ready", "waiting"]


async def test_the_root_of_a_new_mesh_is_refused_like_any_container(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        with pytest.raises(Precondition):
            await mesh.anna.do("done", node="/")


async def test_a_member_who_may_plan_by_a_second_grant_can_reject_a_breakdown(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        await anna.do("grant", who="ben", role="executive")
        goal = await anna.new("Shop", breakdown=True)
        tasks = await propose(anna, goal, PROPOSAL)
        await mesh.agree(anna, ben)
        await ben.do("review", node=goal, reject="Too large")
        assert await stages(ben, goal, *tasks) == ["ready", "cancelled", "cancelled"]
