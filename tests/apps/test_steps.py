"""`mesh.step`: its retries, its timeout, and the mistakes that fail before they pay twice."""

import asyncio
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

import mesh

pytestmark = [pytest.mark.full, pytest.mark.integration]


def test_a_steps_tries_multiply_with_the_tasks(shop):
    calls = Counter()

    @mesh.step(retries=2, timeout=5, retry_on=(ValueError, TimeoutError))
    async def call(how: str) -> None:
        calls[how] += 1
        if how == "hang":
            await asyncio.sleep(999)
        if how == "nested":
            await call("inner")
        if how == "other":
            raise KeyError(how)
        if how != "inner":
            raise mesh.Fail("no") if how == "fail" else ValueError(how)

    @shop.app.handler(retries=1)
    async def work(task: mesh.Task, how: str) -> None:
        await call(how)

    shop.serve(patience=0, jobs=5)
    work.map(shop.m, ["error", "hang", "fail", "nested", "other"], return_exceptions=True)

    assert calls == {"error": 6, "hang": 6, "fail": 1, "nested": 2, "inner": 1, "other": 2}


def test_each_try_counts_for_the_budget_and_a_cancellation_ends_the_tries(shop):
    calls = Counter()

    @mesh.step(retries=50, retry_delay=10)
    def call(cost: float) -> None:
        calls[cost] += 1
        mesh.current_task().spend(cost=cost)
        raise ValueError("unreadable reply")

    paid = shop.app.handler(name="paid", swarm="Paid")(lambda task: call(0.4))
    free = shop.app.handler(name="free")(lambda task: call(0))
    shop.serve(jobs=2)
    shop.m.set_budget(paid.path, cost=1, hard=True)
    waiting = paid.submit(shop.m, None)
    cancelled = free.submit(shop.m, None)
    shop.sleep(15)
    shop.m.cancel(cancelled)
    shop.sleep(120)

    assert calls == {0.4: 3, 0: 2}
    assert shop.stage(waiting) != "failed"


def test_a_failed_trys_tokens_are_withdrawn(shop):
    class Model:
        tries = 0

        @mesh.step(retries=1)
        async def reply(self) -> str:
            self.tries += 1
            await mesh.current_task().emit(f"try {self.tries}")
            if self.tries == 1:
                raise ConnectionError
            return "whole"

    @shop.app.handler
    async def chat(task: mesh.Task) -> str:
        return await Model().reply()

    shop.serve()
    task = chat.submit(shop.m, None)
    items = [(it.kind, it.value) for it in shop.m.stream(task)]

    assert items == [
        ("value", "try 1"), ("reset", None), ("value", "try 2"),
    ]  # fmt: skip


def test_an_unsound_step_fails_before_it_pays_twice(shop):  # noqa: C901 - a handler for each
    app = shop.app
    calls = Counter()

    @mesh.step
    async def pay(item: str, at: float = 0) -> None:
        calls[item] += 1
        await asyncio.sleep(1)

    @mesh.step
    def blocking(item: str) -> None:
        calls[item] += 1

    @app.handler
    async def unnamed_branches(task: mesh.Task) -> None:
        async def branch(item):
            await pay(item)

        await asyncio.gather(branch("a"), branch("a"))

    @app.handler
    async def changing_argument(task: mesh.Task) -> None:
        await pay("c", time.time())
        await task.sleep(5, name="x")

    @app.handler
    def lost_context(task: mesh.BlockingTask) -> None:
        with ThreadPoolExecutor() as pool:
            pool.submit(blocking, "d").result()

    @app.handler
    async def blocks_the_loop(task: mesh.Task) -> None:
        blocking("e")

    @app.handler
    async def in_a_thread(task: mesh.Task) -> None:
        await asyncio.to_thread(blocking, "f")
        await task.sleep(5, name="x")

    @app.handler
    def in_another_loop(task: mesh.BlockingTask) -> None:
        asyncio.run(pay("g"))
        task.sleep(5, name="x")

    shop.serve()
    for handler in (unnamed_branches, changing_argument, lost_context, blocks_the_loop):
        shop.failure_of(handler.submit(shop.m, None))
    in_a_thread.run(shop.m, None)
    in_another_loop.run(shop.m, None)

    assert calls.pop("a", 0) <= 1
    assert calls == {"c": 1, "f": 1, "g": 1}


def test_a_replay_repeats_no_note_of_progress(shop):
    @shop.app.handler
    def sync(task: mesh.BlockingTask, pages: int) -> None:
        task.progress(0, "begun")
        for number in range(1, pages + 1):
            task.step(f"page {number}", int)
            task.progress(10 * number, f"page {number}")
            task.sleep(20)
        task.progress(100, "ended")

    shop.serve()
    sync.result(shop.m, task := sync.submit(shop.m, 3), 120)
    notes = [it["text"] for it in shop.m.show(task).fields["comments"]]
    assert notes == ["begun", "page 1", "page 2", "page 3", "ended"]
