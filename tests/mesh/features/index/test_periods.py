"""Budgets and rates index only their period, and never much of it without yielding."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio
from attrs import evolve

from capability.ops import NS_PLAIN
from mesh.core.inputs import LOCAL
from mesh.core.writes import SetRegister
from mesh.features.budgets.spending import spending_on
from mesh.features.index import indexer, periods, service
from mesh.features.index.items import ItemReader
from mesh.features.runs.metering import keep_metering
from mesh.node import clock
from mesh.operations import provisional
from mesh.worknode.state.store import PROGRESS
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.index.inspecting import check_index
from tests.mesh.features.index.workload import evict
from tests.mesh.features.members import Member, mesh_of
from tests.waiting import until

pytestmark = pytest.mark.full


RECENT = 5


async def run_tasks(member: Member, count: int) -> list[str]:
    tasks = [await member.new(f"job {number}", under="/Jobs") for number in range(count)]
    for task in tasks:
        await member.do("claim", "agent", node=task)
        await member.do("done", "agent", node=task)
    await evict(member)
    return tasks


def is_indexed(member: Member, task: str) -> bool:
    query = "SELECT 1 FROM item WHERE id = ?"
    return bool(service.index_of(member.node).rows(query, id_bytes(task)))


@pytest.fixture
def rebuilding(tmp_path, monkeypatch):
    """A member with one old run, recent ones and a limit, whose index has been discarded."""

    @asynccontextmanager
    async def opened(operation: str = "budget_set", **limit):
        monkeypatch.setattr(clock, "_offset_ms", -3 * 86_400_000)
        async with mesh_of(tmp_path) as mesh:
            anna = Member(evolve(mesh.anna.context, has_listener=True))
            await anna.new("Jobs", kind="project")
            (old,) = await run_tasks(anna, 1)
            monkeypatch.setattr(clock, "_offset_ms", 0)
            await run_tasks(anna, RECENT)
            await anna.new("next", under="/Jobs")
            await anna.do(operation, node="/Jobs", **limit)
            await anna.new("another", under="/Jobs")
            service.index_of(anna.node).rebuild("a test")
            service.index_of(anna.node).indexer.attach()
            monkeypatch.setattr(indexer, "BLOCKING_ITEMS_MAX", RECENT - 1)
            monkeypatch.setattr(periods, "BLOCKING_ITEMS_MAX", RECENT - 1)
            monkeypatch.setattr(indexer, "SHORT_QUEUE", 0)
            yield anna, old, mesh.nursery

    return opened


@pytest.mark.parametrize("waits", [False, True])
@pytest.mark.parametrize("room", [0, 2])
@pytest.mark.parametrize("is_rate", [False, True])
async def test_a_claim_waits_for_the_period_alone(rebuilding, is_rate, room, waits):
    limit = {"runs": RECENT + room, "hard": True}
    if is_rate:
        limit = {"operation": "budget_rate", "rate": f"{RECENT + room}/1d"}
    async with rebuilding(**limit) as (anna, old, _):
        assert bool(await anna.do("ready", "agent", claim=True, waits=waits)) == bool(room)
        assert (await anna.do("backlog"))["claimed"] == bool(room)
        index = service.index_of(anna.node)
        assert not index.rows("SELECT 1 FROM spent WHERE task = ?", id_bytes(old))


@pytest.mark.parametrize("restarts", [False, True])
async def test_a_new_member_claims_after_reading_runs_and_indexing_no_task(
    tmp_path, monkeypatch, restarts
):
    monkeypatch.setattr(indexer, "BLOCKING_ITEMS_MAX", RECENT - 1)
    monkeypatch.setattr(periods, "BLOCKING_ITEMS_MAX", RECENT - 1)
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.new("Jobs", kind="project")
        await anna.do("budget_set", node="/Jobs", runs=99)
        finished = await run_tasks(anna, RECENT)
        await anna.new("next", under="/Jobs")
        ben = await mesh.join("ben")
        await mesh.agree(anna, ben)
        service.index_of(ben.node).rebuild("a test")
        assert await ben.do("ready", "agent", claim=True)
        if restarts:
            await mesh.close("ben")
            ben = await mesh.open("ben")
            monkeypatch.setattr(ItemReader, "runs_alone", None)
        assert (await ben.do("budget_show", node="/Jobs"))[0]["used"]["runs"] == RECENT + 1
        assert not any(is_indexed(ben, task) for task in finished)
        await check_index(ben.node)


async def test_runs_move_with_a_task_whose_row_a_rebuild_has_not_reached(rebuilding):
    async with rebuilding(runs=99) as (anna, _, _):
        goal = await anna.new("goal")
        await anna.do("claim", "agent", node=await anna.new("running", under=goal))
        service.index_of(anna.node).rebuild("a test")
        before = (await anna.do("budget_show", node="/Jobs"))[0]["used"]["runs"]
        await anna.do("move", node=goal, under="/Jobs")
        assert (await anna.do("budget_show", node="/Jobs"))[0]["used"]["runs"] == before + 1


async def test_a_worker_does_not_take_the_wait_for_an_empty_queue(rebuilding):
    async with rebuilding(runs=9) as (anna, _, _):
        assert not (await anna.do("worker_claim", "job", until_empty=True, seconds=0))["empty"]
        assert (await anna.do("worker_claim", "job", until_empty=True, seconds=20))["task"]


async def test_a_rule_gets_the_last_known_spending_until_the_node_has_added_it_up(rebuilding):
    async with rebuilding(runs=9, per="total") as (anna, old, nursery):
        (spending,) = spending_on(anna.node, id_bytes(old))
        assert spending.is_provisional and spending.used.runs == RECENT + 1
        assert not service.index_of(anna.node).rows("SELECT 1 FROM item")
        nursery.start_soon(keep_metering, anna.node)
        exact = evolve(spending, is_provisional=False)
        await until(lambda: spending_on(anna.node, id_bytes(old)) == [exact])


async def test_a_longer_period_adds_the_older_runs(rebuilding):
    async with rebuilding(runs=9) as (anna, _, _):
        assert (await anna.do("budget_show"))[0]["used"]["runs"] == RECENT
        weekly = await anna.do("budget_set", node="/Jobs", runs=9, per="week")
        assert weekly["used"]["runs"] == RECENT + 1


async def test_a_long_wait_delays_reads_of_the_budget_and_no_result(rebuilding, monkeypatch):
    monkeypatch.setattr(provisional, "WAIT_S_MAX", 0.01)
    async with rebuilding(runs=9, hard=True) as (anna, _, _):
        monkeypatch.setattr(periods.Periods, "complete", staticmethod(trio.sleep_forever))
        for operation in ("budget_show", "ready", "backlog"):
            with trio.move_on_after(0.1) as patience:
                await anna.do(operation)
            assert patience.cancelled_caught
        assert await anna.do("ready", claim=True, waits=True) is None
        done = await anna.do("done", node="/Jobs/next", claim_next=True)
        assert done["status"] == "completed" and done["next_waits"]


async def test_an_embedded_node_indexes_history_only_for_a_query(rebuilding, monkeypatch):
    monkeypatch.setattr(service, "PERIOD_S", 0.01)
    async with rebuilding(runs=9) as (anna, old, nursery):
        nursery.start_soon(lambda: service.keep_indexed(anna.node, only_if_used=True))
        for title in ("one", "two"):
            task = await anna.new(title)
            await until(lambda task=task: is_indexed(anna, task))
        assert not is_indexed(anna, old)
        assert old in [task["id"] for task in await anna.do("search", text="job")]


async def test_a_period_that_grows_while_it_is_indexed_is_covered_too(rebuilding, monkeypatch):
    async with rebuilding(runs=9) as (anna, old, _):
        index, drain = service.index_of(anna.node), indexer.Indexer._drain

        async def drain_and_ask_for_more(*arguments, **options):
            await drain(*arguments, **options)
            assert not index.covers(0)

        assert not index.covers(clock.wall_ms() - 86_400_000)
        monkeypatch.setattr(indexer.Indexer, "_drain", drain_and_ask_for_more)
        await index.complete_cover()
        assert index.rows("SELECT 1 FROM spent WHERE task = ?", id_bytes(old))


async def test_the_index_opens_while_an_entry_is_being_written(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await anna.new("Job")
        await anna.do("search", text="Job")
        index = service.index_of(anna.node)
        index.close()

        async with anna.node.one_entry():
            await anna.node.submit([SetRegister(id_bytes(task), NS_PLAIN, "title", "Zebra")])
            assert index.indexer.open_quickly()

        assert [it["id"] for it in await anna.do("search", text="Zebra")] == [task]


async def test_a_budget_indexes_no_task_for_its_progress(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("budget_set", node="/", runs=10, hard=True)
        task = await anna.new("Job")
        await anna.do("claim", "agent", node=task)
        root = anna.node.replica.store.root
        spending_on(anna.node, root)
        await anna.node.submit([SetRegister(id_bytes(task), *PROGRESS, 50)], level=LOCAL)
        assert anna.node.replica.pending
        written = service.index_of(anna.node).indexer.written

        assert [it.used.runs for it in spending_on(anna.node, root)] == [1]
        assert service.index_of(anna.node).indexer.written == written
