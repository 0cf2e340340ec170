"""The template `executive`: when a goal gets a check, who takes it, and what its verdict does."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
from attrs import define

from mesh.core.errors import Precondition, UsageError
from mesh.features.automation.runner import Runner
from mesh.runs.outcomes import Outcome
from mesh.worker.agents.jobs import Incomplete
from mesh.worker.agents.overseeing import Executive, executive_checkout
from mesh.worker.protocols import Abort
from tests.mesh.features.automation.running import HOUR_S, Clock, clock, run_until_idle
from tests.mesh.features.members import Member, mesh_of
from tests.mesh.features.tasks.goals.planning import PLANNER as WORKER
from tests.mesh.features.tasks.goals.planning import plan, propose, stages

__all__ = ["clock"]

REVIEWER = "@worker-2:1:1"
AS_REVIEWER = {"checks": True, "runs_agent": True}


@define
class Shop:
    """A project with a goal, whose two subtasks are approved."""

    anna: Member
    clock: Clock
    project: str
    goal: str
    subtasks: list

    async def next_hour(self, member=None):
        """Let an hour pass, and return the checks that a reviewer is offered."""
        member = member or self.anna
        self.clock.ahead_s += HOUR_S
        runner = Runner(member.node)
        for _ in range(2):
            await run_until_idle(runner)
            self.clock.ahead_s += 10
        return [task["id"] for task in await member.do("ready", REVIEWER, **AS_REVIEWER)]

    async def job(self, check):
        task = await self.anna.do("claim", REVIEWER, node=check)
        checkout = executive_checkout(task, await self.anna.do("brief", node=check))
        checkout.resources.close()
        return checkout.job

    async def answer(self, check, answer):
        """Run a check as its worker does, and return the prompt."""
        job = await self.job(check)
        report = job.read(answer)
        for call in report.records:
            await self.anna.do(call.operation, REVIEWER, **call.arguments)
        if report.outcome is Outcome.DONE:
            await self.anna.do("done", REVIEWER, node=check, result=report.text)
        else:
            await self.anna.do("ask", REVIEWER, node=check, text=report.text)
        return job.prompt

    async def work(self, cost=1):
        await self.anna.do("claim", WORKER, node=self.subtasks[0])
        await self.anna.do("usage_record", WORKER, node=self.subtasks[0], cost=cost)
        await self.anna.do("release", WORKER, node=self.subtasks[0])

    async def causes(self):
        return {it["code"]: it for it in (await self.anna.do("report"))["causes"]}


@asynccontextmanager
async def shop_in(folder, clock):
    async with mesh_of(folder) as mesh:
        anna = mesh.anna
        project = await anna.new("Shop", kind="project")
        criteria = [["acceptance_criteria", "It sells tea"]]
        goal = await anna.new("Open a shop", under=project, breakdown=True, set=criteria)
        subtasks = await propose(anna, goal, plan("cart", "total"))
        await anna.do("review", node=goal, approve=True)
        await anna.do("trigger_add", template="executive")
        yield mesh, Shop(anna, clock, project, goal, subtasks)


@pytest.fixture
async def shop(tmp_path, clock):
    async with shop_in(tmp_path, clock) as (_, shop):
        yield shop


@pytest.mark.parametrize("answer", ["CONTINUE: fine", "TELL: use tea", "QUESTION: Tea?"])
async def test_only_an_hour_with_a_change_has_a_check(shop, answer):
    [check] = await shop.next_hour()
    await shop.answer(check, answer)
    assert await shop.next_hour() == await shop.next_hour() == []
    await shop.work()
    [check] = await shop.next_hour()
    assert answer.split()[-1] in (await shop.answer(check, "CONTINUE:")).split("## Earlier")[1]


async def test_checks_do_not_pile_up_and_a_missing_reviewer_is_named(shop):
    first = await shop.next_hour()
    await shop.work()
    assert await shop.next_hour() == await shop.next_hour() == first
    assert "mesh work --checks" in (await shop.causes())["executive_untaken"]["hint"]


async def test_a_run_that_goes_on_spending_is_a_change(shop):
    await shop.anna.do("claim", WORKER, node=shop.subtasks[0])
    await shop.answer(*await shop.next_hour(), "CONTINUE: fine")
    await shop.anna.do("usage_record", WORKER, node=shop.subtasks[0], cost=40)
    assert await shop.next_hour()


async def test_the_prompt_has_the_plan_the_report_and_the_spending(shop):
    await shop.anna.do("budget_set", node=shop.project, cost=10)
    await shop.work(cost=2.5)
    await shop.anna.new("Rewrite it in Rust", under=shop.goal)
    prompt = await shop.answer(*await shop.next_hour(), "CONTINUE: fine")
    for text in (
        *("It sells tea", "Planned files: cart.py", "50 % in subtasks", "$2.50", "25 % used"),
        '"Rewrite it in Rust" (ready, not in the approved plan',
    ):
        assert text in prompt


async def test_a_pause_stops_the_goal_tells_a_person_and_is_not_repeated(shop):
    anna, [check] = shop.anna, await shop.next_hour()
    [call] = (await shop.job(check)).read("PAUSE: it sells coffee").records
    await anna.do(call.operation, REVIEWER, **call.arguments)
    assert await stages(anna, *shop.subtasks) == ["paused"] * 2
    cause = (await shop.causes())["executive_pause"]
    assert cause["is_alert"] and "it sells coffee" in cause["message"]
    await anna.do("resume", node=shop.goal)
    await anna.do(call.operation, REVIEWER, **call.arguments)
    await anna.do("done", REVIEWER, node=check)
    assert await stages(anna, *shop.subtasks) == ["ready"] * 2
    assert await shop.next_hour() == []
    await anna.do("pause", node=shop.goal)
    await anna.new("More", under=shop.goal)
    assert await shop.next_hour() == [] and "executive_pause" not in await shop.causes()


async def test_only_the_holder_of_a_check_gives_its_verdict(shop):
    [check] = await shop.next_hour()
    await shop.job(check)
    pause = {"action": "pause", "text": "Stop"}
    await shop.anna.do("executive_verdict", WORKER, node=check, **pause)
    with pytest.raises(Precondition):
        await shop.anna.do("executive_verdict", WORKER, node=shop.subtasks[0], **pause)
    assert await stages(shop.anna, *shop.subtasks) == ["ready"] * 2


async def test_a_message_reaches_each_subtask_as_an_agents_and_no_correction(shop):
    await shop.answer(*await shop.next_hour(), "TELL: prices are in euros")
    for task in shop.subtasks:
        [entry] = (await shop.anna.do("brief", node=task))["work_log"]
        assert entry["is_agent"] and "prices are in euros" in entry["text"]
        assert (await shop.anna.do("show", node=task))["corrections"] == []


async def test_a_question_reaches_a_person_and_the_answer_the_executive(shop):
    [check] = await shop.next_hour()
    await shop.answer(check, "QUESTION: Is coffee wanted?")
    assert [it["text"] for it in await shop.anna.do("questions")] == ["Is coffee wanted?"]
    assert "question" in await shop.causes()
    await shop.anna.do("answer", node=check, text="Only tea")
    assert "Only tea" in await shop.answer(check, "TELL: only tea")


async def test_a_check_has_no_gates_and_is_no_work_of_the_goal(shop):
    anna, before = shop.anna, (await shop.anna.do("report"))["work"]["tasks"]
    await anna.do("gate_add", name="read", human=True, on=shop.project)
    [check] = await shop.next_hour()
    await shop.answer(check, "CONTINUE: fine")
    assert await stages(anna, check) == ["done"]
    assert (await anna.do("report"))["work"]["tasks"] == before
    assert await shop.causes() == {}


async def test_a_goal_ends_without_its_waiting_check_which_then_costs_nothing(shop):
    [check] = await shop.next_hour()
    for task, name in zip(shop.subtasks, ("cart.py", "total.py"), strict=True):
        await shop.anna.do("claim", WORKER, node=task)
        await shop.anna.do("done", WORKER, node=task, commit="a" * 40, files=[name])
    assert await stages(shop.anna, shop.goal) == ["done"]
    with pytest.raises(Abort):
        await shop.job(check)
    await shop.anna.do("done", REVIEWER, node=check)
    assert await shop.next_hour() == []


async def test_only_a_reviewing_agent_within_the_budget_is_offered_a_check(shop):
    [check] = await shop.next_hour()
    for asked in (
        {"runs_agent": True},
        {"checks": True},
        {"skills": "validate", "runs_agent": True},
    ):
        assert check not in [it["id"] for it in await shop.anna.do("ready", WORKER, **asked)]
    await shop.work(cost=5)
    await shop.anna.do("budget_set", node=shop.goal, cost=5)
    assert await shop.next_hour() == []


@pytest.mark.full
async def test_members_create_one_check_and_one_that_cannot_pause_leaves_it(tmp_path, clock):
    async with shop_in(tmp_path, clock) as (mesh, shop):
        vera = await mesh.join("vera", role="validation")
        rita = await mesh.join("rita", role="coordinator", under=shop.project, reads_all=True)
        [check] = await shop.next_hour(rita)
        await run_until_idle(Runner(shop.anna.node))
        await mesh.agree(shop.anna, vera, rita)
        assert [it["id"] for it in await rita.do("ready", REVIEWER, **AS_REVIEWER)] == [check]
        assert await vera.do("ready", REVIEWER, **AS_REVIEWER) == []
        shop.anna = rita
        await shop.answer(check, "PAUSE: it sells coffee")
        assert await stages(rita, *shop.subtasks) == ["paused"] * 2


async def test_the_template_takes_options_and_is_added_once(shop):
    anna = shop.anna
    [trigger] = await anna.do("trigger_add", template="executive")
    [firing] = (await anna.do("trigger_test", node=trigger["id"]))["firings"]
    assert trigger["existed"] and firing["about"] == shop.goal
    with pytest.raises(UsageError):
        await anna.do("trigger_add", template="executive", type="idle", when="1h")
    await anna.do("trigger_remove", node=trigger["id"])
    elsewhere = await anna.new("Wiki", kind="project")
    await anna.do("trigger_add", template="executive", under=elsewhere)
    assert await shop.next_hour() == []
    wish = [["description", "Mind the {title}"]]
    await anna.do("trigger_add", template="executive", under=shop.goal, set=wish)
    assert "Mind the Open a shop" in await shop.answer(*await shop.next_hour(), "CONTINUE:")


@pytest.mark.parametrize("answer", ["It looks fine.", "PAUSE:", "```\nPAUSE: quoted\n```"])
def test_an_unclear_answer_does_nothing(answer):
    assert isinstance(Executive("", "check").read(answer), Incomplete)
