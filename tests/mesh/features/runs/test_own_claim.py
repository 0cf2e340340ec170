"""A job starts and acts only on its own claim, although its session has other jobs."""

from contextlib import asynccontextmanager

import pytest
import trio
from attrs import evolve

from mesh.features.tasks.claiming import best_claims, hiccups
from tests.mesh.features.members import Member, mesh_of
from tests.waiting import until

pytestmark = pytest.mark.full
SESSION = "program"


class SlowPeer:
    """Holds up the confirmation of the claim number *slow*, until `answers` is set."""

    def __init__(self, monkeypatch, slow=1):
        self.claims = 0
        self.answers = trio.Event()
        self._slow = slow
        monkeypatch.setattr(best_claims, "confirm", self._confirm)

    async def _confirm(self, *_):
        self.claims += 1
        if self.claims == self._slow:
            await self.answers.wait()


@asynccontextmanager
async def linked(tmp_path):
    async with mesh_of(tmp_path) as mesh, trio.open_nursery() as nursery:
        await mesh.join("ben")
        yield mesh.anna, nursery


async def by_loop(member, count=1, **more):
    taken = await member.do("loop_take", SESSION, count=count, request="1", **more)
    return [(task["title"], task["claim"]["attempt"]) for task in taken["tasks"]]


async def by_ready(member):
    task = await member.do("ready", SESSION, claim=True)
    return [(task["title"], task["claim"]["attempt"])] if task else []


async def collect(started, take, *arguments, **options):
    started += await take(*arguments, **options)


@pytest.mark.parametrize("take", [by_loop, by_ready])
async def test_claim_that_ends_before_its_confirmation_starts_no_job(tmp_path, monkeypatch, take):
    started = []
    async with linked(tmp_path) as (anna, nursery):
        peer = SlowPeer(monkeypatch)
        task = await anna.new("refund")
        nursery.start_soon(collect, started, take, anna)
        await until(lambda: peer.claims)
        await anna.do("release", node=task, force=True)
        await collect(started, take, anna)
        peer.answers.set()
    assert started == [("refund", 2)]


async def test_claim_that_ends_while_another_of_its_request_waits_starts_no_job(
    tmp_path, monkeypatch
):
    started = []
    async with linked(tmp_path) as (anna, nursery):
        peer = SlowPeer(monkeypatch)
        first, _ = [await anna.new(title) for title in ("first", "second")]
        nursery.start_soon(collect, started, by_loop, anna, 2)
        await until(lambda: peer.claims)
        await anna.do("release", node=first, force=True)
        peer.answers.set()
        await until(lambda: started)
        assert started == [("second", 1)]
        assert await by_loop(anna) == [("first", 2)]


async def test_claim_that_ends_during_a_hiccup_starts_no_job(tmp_path, monkeypatch):
    started = []
    has_begun, is_over = trio.Event(), trio.Event()

    def holds_back(node, _, task):
        return node.replica.store.task_state(task).holder is not None and not is_over.is_set()

    async def until_over(_):
        has_begun.set()
        await is_over.wait()

    monkeypatch.setattr(hiccups, "holds_back", holds_back)
    monkeypatch.setattr(hiccups, "until_over", until_over)
    async with mesh_of(tmp_path) as mesh, trio.open_nursery() as nursery:
        anna = mesh.anna
        waiting = Member(evolve(anna.context, has_listener=True))
        task = await anna.new("refund")
        nursery.start_soon(lambda: collect(started, by_loop, waiting, seconds=60))
        await has_begun.wait()
        await anna.do("release", node=task, force=True)
        await anna.do("claim", "other", node=task)
        is_over.set()
        await anna.new("next")
    assert started == [("next", 1)]


async def test_task_is_withheld_while_the_run_that_has_asked_may_ask_again(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await anna.new("refund")
        assert await by_loop(anna) == [("refund", 1)]
        era = (await anna.do("steps_load", SESSION, node=task))["era"]
        await anna.do("steps_question", SESSION, node=task, era=era, key="a", text="Which card?")
        await anna.do("answer", node=task, text="the first")
        assert await by_loop(anna) == []
        await anna.do("worker_status", SESSION, node=task, attempt=1, finished=True)
        assert await by_loop(anna) == [("refund", 2)]
