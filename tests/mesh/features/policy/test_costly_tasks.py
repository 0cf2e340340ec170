"""One task cannot spend the night, and a stopped task goes back to its session."""

from __future__ import annotations

from datetime import datetime

import pytest
import trio

from cli.output.query import report as report_text
from mesh.api.socket.client import NodeError
from mesh.features.tasks.claiming import precedence
from tests.mesh.features.policy.spending import Job, budget, mesh, part, running

pytestmark = pytest.mark.full


__all__ = ["mesh"]


async def must_yield(job):
    await job.spend(0)
    await trio.sleep(4)
    return bool(await job.spend(0))


async def test_a_costly_task_waits_for_a_chain_and_its_review(mesh, autojump_clock):
    async with mesh(tasks=2, tokens=1_000) as it:
        loop, cheap = await running(it.a, it.a)
        await it.a.do("create", title="next", under="/Shop", after=[cheap.run["node"]])
        await it.a.do("gate_add", name="read", review="Is it right?", on=cheap.run["node"])
        await loop.spend(250)
        assert await must_yield(loop)
        await loop.stop()
        assert await loop.do("worker_claim", until_empty=True) == {"task": None, "empty": False}
        assert (await it.a.do("show", node=loop.run["node"]))["wait"]["code"] == "costly"
        await cheap.do("done", node=cheap.run["node"], commit="a" * 40)
        assert await loop.claim() is None
        reviewer = Job(it.a, 3, checks=True, runs_agent=True)
        assert await reviewer.claim()
        await trio.sleep(61)
        assert await loop.claim() is None
        await reviewer.do("gate_verdict", node=reviewer.run["node"], reviewed=["read"])
        await reviewer.do("done", node=reviewer.run["node"])
        assert (await cheap.claim(), await loop.claim()) == ("next", None)
        await cheap.do("done", node=cheap.run["node"])
        assert await loop.claim()


@pytest.mark.parametrize(
    "other_is", ["costly", "its parent", "outside", "asking", "with a person", "apart", "quiet"]
)
async def test_it_does_not_wait_for_a_task_that_is(mesh, autojump_clock, monkeypatch, other_is):
    async with mesh("ab", tasks=2, tokens=1_000) as it:
        loop, other = await running(it.a, it.b)
        task = other.run["node"]
        await loop.spend(250)
        assert await must_yield(loop)
        match other_is:
            case "costly":
                await other.spend(250)
            case "its parent":
                await it.a.do("move", node=loop.run["node"], under=task)
            case "outside":
                await it.a.do("create", title="Other", kind="project")
                await it.a.do("move", node=task, under="/Other")
            case "asking":
                await other.do("ask", node=task, text="Which?")
            case "with a person":
                await it.a.do("gate_add", name="look", human=True)
                await it.network.agreement()
                await other.do("done", node=task, commit="a" * 40)
            case "apart":
                await part(it)
            case "quiet":
                monkeypatch.setattr(precedence, "QUIET_MS", 5_000)
        assert not await must_yield(loop)


async def test_the_limit_per_task_waits_for_a_person_and_goes_with_its_budget(mesh, autojump_clock):
    async with mesh(cost=20, per_task=2) as it:
        assert (await it.a.do("budget_set", node="/Shop", runs=50))["per_task_usd"] == 2
        for _ in range(2):
            (job,) = await running(it.a)
            assert await job.spend(1, cost=1.99) is None
            assert "one task" in await job.spend(1, cost=2)
            await job.stop()
            await trio.sleep(2)
            assert await job.claim() is None
            (cause,) = (await it.a.do("report"))["causes"]
            assert cause["needs_person"] and "mesh resume" in cause["hint"]
            await it.a.do("resume", node="/Shop/t0")
        with pytest.raises(NodeError, match="cannot change a hard budget"):
            await job.do("budget_set", node="/Shop", per_task=0)
        await it.a.do("budget_remove", node="/Shop")
        with pytest.raises(NodeError, match="needs a hard budget"):
            await it.a.do("budget_set", node="/Shop", cost=20, per_task=1, hard=False)
        await it.a.do("budget_set", node="/Shop", cost=20, hard=True)
        assert (await budget(it.a))["per_task_usd"] is None


async def test_the_report_names_the_costliest_tasks_and_when_work_resumes(mesh, autojump_clock):
    async with mesh(tasks=4, cost=10, per="60s") as it:
        for cost in (1, 4, 7):
            (job,) = await running(it.a)
            await job.do("usage_record", **job.run, cost=cost)
            await job.do("done", node=job.run["node"])
            await trio.sleep(10)
        report = await it.a.do("report")
        assert [task["estimated_cost_usd"] for task in report["costliest"]] == [7, 4, 1]
        assert "costliest" in report_text(report) and "work resumes at" in report_text(report)
        resumes_s = datetime.fromisoformat(report["hard_budgets"][0]["resumes_at"]).timestamp()
        await trio.sleep(resumes_s - it.a.calls.node.now().wall_ms / 1_000 - 2)
        assert await job.claim() is None
        await trio.sleep(4)
        assert await job.claim()


@pytest.mark.parametrize("tasks", [1, 2])
async def test_a_budget_names_no_time_if_only_a_person_can_help(mesh, autojump_clock, tasks):
    async with mesh(tasks=tasks, cost=10, per="60s") as it:
        (job,) = await running(it.a)
        await job.do("usage_record", **job.run, cost=11)
        await job.do("release", node=job.run["node"])
        for view in (await budget(it.a), *(await it.a.do("report"))["hard_budgets"]):
            assert (view["resumes_at"] is None) == ("waits_for_person" in view) == (tasks == 1)


@pytest.mark.parametrize("stop", ["brake", "budget"])
async def test_a_stopped_task_waits_a_minute_for_its_machine(mesh, autojump_clock, stop):
    async with mesh("ab", tokens=1_000) as it:
        (job,), stranger = await running(it.a), Job(it.b)

        async def nobody_takes_it(seconds):
            for _ in range(seconds // 5):
                assert await Job(it.a, 2, checks=True).claim() is await stranger.claim() is None
                await trio.sleep(5)

        if stop == "brake":
            await it.a.do("pause", node="/Shop", now=True)
        else:
            await it.a.do("budget_set", node="/Shop", tokens=0)
        await job.stop()
        await nobody_takes_it(70)
        await it.a.do("resume", node="/Shop")
        await it.a.do("budget_set", node="/Shop", tokens=1_000)
        await trio.sleep(1)
        await nobody_takes_it(55)
        await trio.sleep(6)
        assert await stranger.claim()


@pytest.mark.full
async def test_a_task_keeps_its_spending_on_another_machine_and_in_a_later_period(
    mesh, autojump_clock
):
    async with mesh("ab", cost=20, per="60s", per_task=2) as it:
        (job,) = await running(it.a)
        await job.do("usage_record", **job.run, cost=1.5)
        await job.do("release", node=job.run["node"])
        await trio.sleep(120)
        (job,) = await running(it.b)
        assert await job.spend(1, cost=0.5)
        await job.stop()
        await trio.sleep(120)
        assert await job.claim() is None
        await it.a.do("budget_set", node="/Shop", per_task=3)
        await it.network.agreement()
        assert await job.claim()


async def test_a_review_stops_at_the_limit_per_task_and_needs_a_person(mesh, autojump_clock):
    async with mesh(cost=20, per_task=2) as it:
        await it.a.do("gate_add", name="read", review="Is it right?")
        (job,), reviewer = await running(it.a), Job(it.a, 2, checks=True, runs_agent=True)
        await job.do("done", node=job.run["node"], commit="a" * 40)
        assert await reviewer.claim()
        assert await reviewer.spend(1, cost=2)
        await reviewer.stop()
        await trio.sleep(2)
        assert await reviewer.claim() is None
        causes = (await it.a.do("report"))["causes"]
        assert any(cause["needs_person"] for cause in causes), causes
        (cause,) = (cause for cause in causes if cause["needs_person"])
        assert (await it.a.do("show", node=job.run["node"]))["wait"]["hint"] == cause["hint"]
        await it.a.do("resume", node=cause["tasks"][0]["id"])
        assert await reviewer.claim()
