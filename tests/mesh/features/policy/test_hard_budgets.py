"""Hard budgets and the brake, on real nodes in virtual time. The tests play the workers."""

from __future__ import annotations

from functools import partial

import pytest
import trio

from mesh.api.socket.client import NodeError
from mesh.features.agents.prices import UNKNOWN_RATES
from mesh.features.budgets.budget_shares import BudgetShares
from mesh.features.runs import loops, run_stops
from mesh.features.runs.running_tasks import RUNNING_S
from mesh.features.tasks.outcomes.reruns import INTERRUPTED, RERUNS_MAX
from mesh.node.clock import wall_ms
from mesh.node.setup import prepare_join
from mesh.operations.context import Context
from mesh.operations.specs import OPERATIONS
from tests.mesh.features.members import Member
from tests.mesh.features.policy.spending import Job, budget, mesh, part, running
from tests.nights.nodes import Host

__all__ = ["mesh"]


pytestmark = pytest.mark.full


async def test_it_stays_hard_with_the_limits_that_are_not_named_until_it_is_removed(
    mesh, autojump_clock
):
    async with mesh(runs=7, per="week") as it:
        view = await it.a.do("budget_set", node="/Shop", cost=3)
        assert view["limits"] == {"runs": 7, "tokens": None, "cost_usd": 3}
        assert (view["hard"], view["period_s"]) == (True, 604_800)
        with pytest.raises(NodeError, match="cannot change a hard budget"):
            await Job(it.a).do("budget_remove", node="/Shop")
        await it.a.do("budget_remove", node="/Shop")
        view = await it.a.do("budget_set", node="/Shop", tokens=1, hard=False)
        assert "hard" not in view and view["limits"]["runs"] is None
        (job,) = await running(it.a)
        assert await job.spend(99) is None


async def test_totals_reach_peers_outside_the_log_and_are_logged_once_a_minute(
    mesh, autojump_clock, monkeypatch
):
    async with mesh("ab", tasks=2, tokens=1_000) as it:
        one, other = await running(it.a, it.b)
        # Otherwise the first task would yield to the second.
        monkeypatch.setattr(run_stops, "work_ahead", lambda *_: None)
        await trio.sleep(40)  # Until the nodes have announced their workers.
        before = it.a.calls.node.replica.table.last
        for step in range(1, 27):
            assert await one.spend(20) is None
            await trio.sleep(5)
            assert (await it.b.do("budget_show"))[0]["used"]["tokens"] == 20 * step
        assert it.a.calls.node.replica.table.last - before == 2
        assert await other.spend_all() == 480
        await trio.sleep(2)
        assert await one.spend(0)


async def test_a_look_at_many_runs_reads_their_budget_once_and_afresh(mesh, monkeypatch):
    async with mesh(tasks=5, tokens=1_000) as it:
        await it.a.do("create", title="Elsewhere")
        tasks = [await it.a.do("claim", node=f"/Shop/t{n}", session="bot") for n in range(5)]
        tasks.append(await it.a.do("claim", node="/Elsewhere", session="bot"))
        runs, readings = [[task["id"], 1] for task in tasks], []
        read = BudgetShares.out_of_reach
        with monkeypatch.context() as patch:
            patch.setattr(BudgetShares, "out_of_reach", lambda *a: readings.append(a) or read(*a))
            assert await it.a.do("loop_watch", session="bot", runs=runs, seconds=0) == []
        assert len(readings) == 1
        await it.a.do("budget_set", node="/Shop", tokens=0)
        stopped = await it.a.do("loop_watch", session="bot", runs=runs, seconds=0)
        assert [run["id"] for run in stopped] == [task["id"] for task in tasks[:5]]


async def watch(host, operation, news, **arguments):
    """Make a long poll, and add what it tells and returns to *news*."""

    async def note(item):
        news.append(item)

    response, _ = await host.calls.stream(
        OPERATIONS[operation], {**arguments, "seconds": 300}, note
    )
    news.append(response["data"])


def count_readings(monkeypatch):
    """Return a list that gains a task whenever a watch works out whether its run must stop."""
    read = []

    def counted(context, task, find_stop=run_stops.find_stop, **options):
        read.append(task)
        return find_stop(context, task, **options)

    for module in (loops, run_stops):
        monkeypatch.setattr(module, "find_stop", counted)
    return read


async def test_waiting_runs_are_read_only_when_they_change_or_their_budget_is_used_up(
    mesh, autojump_clock, monkeypatch
):
    async with mesh("ab", tasks=7, tokens=1_000) as it:
        job, spender = await running(it.a, it.a)
        tasks = [await it.a.do("ready", claim=True, session="bot") for _ in range(5)]
        runs = [[task["id"], 1] for task in tasks]
        read, of_loop, of_job = count_readings(monkeypatch), [], []
        it.nursery.start_soon(partial(watch, it.a, "loop_watch", of_loop, session="bot", runs=runs))
        it.nursery.start_soon(
            partial(watch, it.a, "worker_watch", of_job, session=job.session, **job.run)
        )
        await trio.sleep(30)
        assert len(read) == 6
        await it.b.do("comment", node=tasks[0]["id"], text="Only this one is read again.")
        await trio.sleep(30)
        assert len(read) == 7
        # The response to a report has the news of its run.
        report = {"attempt": 1, "spent": [["", {"cost": 0.01}]]}
        await it.a.do("loop_report", session="bot", runs=[[tasks[1]["id"], report]])
        await trio.sleep(30)
        assert len(read) == 8
        assert (of_loop, of_job) == ([], [{"state": "held"}])
        # A reading is no write, so nothing changes in the tree.
        await spender.spend(1_000)
        await trio.sleep(1.1)
        assert [run["id"] for run in of_loop[0] if run["stop"]] == [task["id"] for task in tasks]
        assert "used up" in of_job[1]["stop"]


async def test_a_watch_is_renewed_only_when_most_of_its_runs_have_reported_their_end(
    mesh, autojump_clock
):
    async with mesh(tasks=4, tokens=1_000) as it:
        tasks = [await it.a.do("ready", claim=True, session="bot") for _ in range(4)]
        runs, news = [[task["id"], 1] for task in tasks], []
        it.nursery.start_soon(partial(watch, it.a, "loop_watch", news, session="bot", runs=runs))
        for task in tasks[:3]:
            await trio.sleep(1)
            assert not news
            end = {"attempt": 1, "end": "done"}
            await it.a.do("loop_report", session="bot", runs=[[task["id"], end]])
        await trio.sleep(1)
        assert [run["state"] for run in news[0]] == ["completed"] * 3


async def test_a_reopened_task_waits_for_a_handler_that_was_interrupted_long_ago(
    mesh, autojump_clock
):
    async with mesh(tokens=1_000) as it:
        task = await it.a.do("ready", claim=True, session="bot")
        runs = [[task["id"], 1]]
        await it.a.do("budget_set", node="/Shop", tokens=0)
        (interrupted,) = await it.a.do("loop_watch", session="bot", runs=runs, seconds=0)
        assert interrupted["stop"]
        # A synchronous handler goes on, and its program now watches only the claim.
        it.nursery.start_soon(partial(watch, it.a, "loop_watch", [], session="bot", claims=runs))
        await trio.sleep(2 * RUNNING_S)
        await it.a.do("budget_remove", node="/Shop")
        await it.a.do("cancel", node=task["id"])
        await it.a.do("reopen", node=task["id"])
        await trio.sleep(RUNNING_S - 1)
        assert await Job(it.a).claim() is None
        await trio.sleep(2)
        assert await Job(it.a).claim() == "t0"


async def test_a_watch_learns_that_its_agent_has_reported_no_usage_for_an_hour(
    mesh, autojump_clock, monkeypatch
):
    monkeypatch.setattr(run_stops, "UNMETERED_MS_MAX", 60_000)
    async with mesh(tokens=1_000) as it:
        (job,), news = await running(it.a), []
        await job.do("worker_meter", **job.run, model="m")
        it.nursery.start_soon(
            partial(watch, it.a, "worker_watch", news, session=job.session, **job.run)
        )
        await trio.sleep(58)
        assert news == [{"state": "held"}]
        await trio.sleep(4)
        assert "no usage" in news[1]["stop"]


async def test_usage_outlives_a_worker_that_never_records_it(mesh, autojump_clock):
    async with mesh() as it:
        (job,) = await running(it.a)
        await job.spend(70)
        await job.do("release", node=job.run["node"])
        await trio.sleep(2)
        assert (await it.a.do("show", node="/Shop"))["usage"]["tokens"] == 70


async def test_machines_that_are_apart_share_what_was_left_also_after_a_restart(
    mesh, autojump_clock
):
    async with mesh("abc", tasks=2, tokens=1_000) as it:
        one, other = await running(it.a, it.b)
        await one.spend(400)
        await part(it)
        assert await one.spend(200) is None
        await it.a.stop(is_abrupt=True)
        await it.nursery.start(it.a.run)
        assert (await one.spend_all(), await other.spend_all()) == (700, 300)
        (share,) = (await budget(it.a))["out_of_reach"]
        assert (share["name"], share["amounts"]["tokens"]) == ("b", 300)
        await one.stop()
        assert await one.claim() is None
        assert "mesh forget" in (await it.a.do("show", node=one.run["node"]))["wait"]["hint"]
        await it.a.do("forget", peer=share["node_id"][:8], everywhere=True)
        assert await one.claim()


async def test_a_stopped_node_reports_the_usage_and_still_leaves_others_their_shares(
    mesh, autojump_clock
):
    async with mesh("ab", tasks=2, tokens=1_000) as it:
        await running(it.b)
        await part(it)
        assert (await budget(it.a))["state"] == "exhausted"
        stopped = Member(Context(it.a.calls.node, is_running=False))
        report = await stopped.do("report")
        assert report["hard_budgets"][0]["state"] == "ok"
        assert not [cause for cause in report["causes"] if cause["needs_person"]]
        assert await stopped.do("ready", claim=True) is None
        await it.a.do("budget_set", node="/Shop", runs=1)
        assert (await budget(stopped))["state"] == "exhausted"


@pytest.mark.full
async def test_what_leaves_the_period_is_shared_too_and_shares_lapse(mesh, autojump_clock):
    async with mesh("ab", tasks=2, tokens=1_000, per="200s") as it:
        one, other = await running(it.a, it.b)
        await one.spend(600)
        await one.do("done", node=one.run["node"])
        await trio.sleep(80)
        await part(it)
        assert await other.spend_all() == 200
        await trio.sleep(90)
        assert await other.spend_all() == 500
        await trio.sleep(90)
        assert (await budget(it.a))["out_of_reach"] == (await budget(it.b))["out_of_reach"] == []


async def test_no_share_for_a_stopped_worker_another_project_or_an_ephemeral_member(
    mesh, autojump_clock, tmp_path
):
    async with mesh("abc", tasks=2, tokens=100) as it:
        await it.c.do("create", title="Other", kind="project")
        ticket = (await it.a.do("invite", ephemeral=True))["ticket"]
        prepare_join(tmp_path / "e", ticket, "e", wall_ms())
        runner = it.network.hosts["e"] = Host("e", tmp_path / "e", it.network)
        await it.nursery.start(runner.run)
        await it.network.agreement()
        one, brief = await running(it.a, runner)
        assert await Job(it.b).claim() is await Job(it.c, under="/Other").claim() is None
        await Job(it.b).do("worker_leave")
        assert await brief.spend(0) is None
        await part(it)
        assert "cut off" in await brief.spend(0)
        assert await one.spend_all() == 100


async def test_a_costly_task_goes_on_only_while_nothing_else_can_run(mesh, autojump_clock):
    async with mesh(tokens=1_000) as it:
        (job,) = await running(it.a)
        await it.a.do("create", title="small", under="/Shop", set=[["priority", "4"]])
        for tokens, is_stopped in ((249, False), (1, True)):
            await job.spend(tokens)
            await trio.sleep(4)
            assert bool(await job.spend(0)) == is_stopped
        await job.stop()
        assert await job.claim() == "small"
        await job.do("done", node=job.run["node"])
        assert await job.claim() == "t0"
        assert await job.spend_all() == 750


async def test_a_task_that_has_used_a_whole_limit_waits_for_a_person(mesh, autojump_clock):
    async with mesh(tokens=100, per="10s") as it:
        (job,) = await running(it.a)
        await job.spend_all()
        await job.stop()
        await trio.sleep(15)
        assert (await budget(it.a))["percent"] == 0 and await job.claim() is None
        (cause,) = (await it.a.do("report"))["causes"]
        assert cause["needs_person"] and "mesh resume" in cause["hint"]
        await it.a.do("resume", node="/Shop/t0")
        assert await job.claim() == "t0"


async def test_reviews_come_before_new_work_near_the_limit_and_are_stopped_too(
    mesh, autojump_clock
):
    async with mesh(tasks=2, tokens=100) as it:
        await it.a.do("gate_add", name="read", review="Is it right?")
        (job,), reviewer = await running(it.a), Job(it.a, 2, checks=True, runs_agent=True)
        await job.spend(80)
        await job.do("done", node=job.run["node"], commit="a" * 40)
        assert await job.claim() is None
        assert await reviewer.claim()
        assert await reviewer.spend_all() == 20


async def test_the_last_run_goes_on_until_it_has_reported_nothing_for_too_long(
    mesh, autojump_clock, monkeypatch
):
    monkeypatch.setattr(run_stops, "UNMETERED_MS_MAX", 5_000)
    async with mesh(tasks=2, runs=1) as it:
        (job,) = await running(it.a)
        assert await job.spend(0) is await Job(it.a, 2).claim() is None
        await trio.sleep(6)
        assert "no usage" in await job.spend(0)


async def test_estimates_count_for_every_budget_until_the_cost_is_known(mesh, autojump_clock):
    async with mesh(tasks=2, cost=100) as it:
        await it.a.do("budget_set", node="/", cost=80, hard=False)
        known, unknown = await running(it.a, it.a)
        for job, model in ((known, "openai/gpt-4o-2024-08-06"), (unknown, "our-own")):
            await job.do("usage_record", **job.run, output_tokens=10**6, model=model)
        hard, soft = await it.a.do("budget_show", node="/Shop")
        assert (hard["estimated_cost_usd"], hard["used"]["cost_usd"]) == (10 + UNKNOWN_RATES[2], 0)
        assert (hard["unpriced_runs"], soft["unpriced_runs"], soft["percent"]) == (0, 0, 50)
        await unknown.do("usage_record", **unknown.run, cost=2)
        assert (await budget(it.a))["percent"] == 12


async def test_stops_count_against_no_limit_on_reruns(mesh, autojump_clock):
    async with mesh() as it:
        for _ in range(RERUNS_MAX[INTERRUPTED] + 2):
            (job,) = await running(it.a)
            assert job.claimed["releases"] == 0
            await job.stop()
        runs = (await it.a.do("show", node="/Shop/t0"))["attempts"]
        assert {(run["outcome"], run["reason"]) for run in runs} == {
            ("released", "stopped: told to")
        }


async def test_the_brake_stops_other_machines_and_names_what_goes_on(mesh, autojump_clock):
    async with mesh("abc", tasks=3) as it:
        near, _ = await running(it.b, it.c)
        await it.a.do("ready", claim=True)
        await it.a.do("voters_add", who="a")
        await it.a.do("create", title="deploy", under="/Shop", exclusive=True)
        (exclusive,) = await running(it.a)
        await it.c.stop()
        await it.a.do("pause", node="/Shop")
        await trio.sleep(1)
        assert await near.spend(0) is None
        with pytest.raises(NodeError, match="cannot use --now"):
            await near.do("pause", node="/Shop", now=True)
        paused = await it.a.do("pause", node="/Shop", now=True)
        assert await near.spend(0) and not await exclusive.spend(0)
        assert (paused["stopping"], [one["name"] for one in paused["unreached"]]) == (1, ["c"])
        assert {one["reason"] for one in paused["continuing"]} == {
            "exclusive",
            "no_worker",
            "unreached",
        }
        with pytest.raises(NodeError, match="cannot resume"):
            await near.do("resume", node="/Shop")
        await near.stop()
        assert await near.claim() is None
        await it.b.do("resume", node="/Shop")
        assert await near.claim() and not await near.spend(0)
