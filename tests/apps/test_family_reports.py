"""Other tools' bug reports about parents and children. Each test names its report."""

import asyncio
from contextlib import suppress

import pytest

import mesh

pytestmark = [pytest.mark.full, pytest.mark.integration]


class Gauge:
    """Counts the runs that overlap."""

    def __init__(self):
        self.now = self.most = 0

    def __enter__(self):
        self.now += 1
        self.most = max(self.most, self.now)

    def __exit__(self, *_):
        self.now -= 1


def test_a_child_that_has_restarted_ends_with_its_parent(shop):
    """temporal 364"""
    rounds = []

    @shop.app.handler
    async def poll(task: mesh.Task, number: int) -> None:
        rounds.append(number)
        await asyncio.sleep(2)
        await task.restart(number + 1)

    @shop.app.handler
    async def watch(task: mesh.Task) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(poll.run(task, 0), 7)

    shop.serve(jobs=2)
    watch.run(shop.m, None)
    shop.sleep(3)
    seen = list(rounds)
    shop.sleep(20)
    assert len(seen) > 2
    assert rounds == seen


def test_the_end_of_a_parent_spares_a_task_of_the_same_key_that_another_awaits(shop):
    """temporal 2390"""

    @shop.app.handler
    async def fetch(task: mesh.Task) -> str:
        await asyncio.sleep(10)
        return "page"

    @shop.app.handler
    async def read(task: mesh.Task) -> str:
        return await fetch.run(task, None, key="page")

    shop.serve(jobs=3)
    first = read.submit(shop.m, None)
    shop.sleep(2)
    second = read.submit(shop.m, None)
    shop.sleep(2)
    shop.m.cancel(first)
    assert shop.m.result(second, 60) == "page"


@pytest.mark.parametrize("limit", ["agents_max", "tenant_max"])
def test_a_handler_with_one_place_calls_itself(shop, limit):
    """trigger.dev 1970"""

    @shop.app.handler(**{limit: 1})
    async def count(task: mesh.Task, left: int) -> int:
        return await count.run(task, left - 1) + 1 if left else 0

    shop.with_tenants()
    shop.serve(jobs=4)
    assert shop.m.result(count.submit(shop.m, 3, tenant="acme"), 120) == 3


def test_a_lock_holds_when_children_time_out(shop):
    """kestra 16579"""
    gauge = Gauge()

    @shop.app.handler(timeout=2, retries=0)
    async def slow(task: mesh.Task) -> None:
        with gauge:
            await asyncio.sleep(60)

    @shop.app.handler(retries=0)
    async def flow(task: mesh.Task) -> None:
        await slow.run(task, None)

    shop.serve(jobs=6)
    for task in [flow.submit(shop.m, None, lock="one") for _ in range(4)]:
        shop.failure_of(task)
    assert gauge.most == 1


def test_children_use_all_the_places_of_their_handler_and_no_more(shop):
    """kestra 11022"""
    gauge = Gauge()

    @shop.app.handler(agents_max=3)
    async def part(task: mesh.Task, number: int) -> None:
        with gauge:
            await asyncio.sleep(5)

    @shop.app.handler
    async def flow(task: mesh.Task, number: int) -> None:
        await part.run(task, number)

    shop.serve(jobs=8)
    flow.map(shop.m, range(7))
    assert gauge.most == 3


def test_a_failure_in_a_nested_map_is_undone_once(shop):
    """celery 9107 and 6220"""
    undone = []

    @shop.app.handler(retries=0)
    async def leaf(task: mesh.Task, number: int) -> None:
        if number:
            raise RuntimeError("broken")

    @shop.app.handler(retries=0)
    async def branch(task: mesh.Task, count: int) -> None:
        await leaf.map(task, range(count))

    @shop.app.handler(retries=1)
    async def root(task: mesh.Task) -> None:
        await branch.map(task, [1, 2, 3])

    root.on_failure(lambda task, _, failure: undone.append("root"))
    shop.serve(jobs=2)
    shop.failure_of(root.submit(shop.m, None))
    shop.until(lambda: undone)
    shop.sleep(30)
    assert undone == ["root"]


def test_a_parent_gets_the_results_of_children_that_were_retried(shop):
    """celery 1401"""
    tried = set()

    @shop.app.handler
    async def flaky(task: mesh.Task, number: int) -> int:
        if number % 2 and number not in tried:
            tried.add(number)
            raise RuntimeError("try again")
        return number

    @shop.app.handler(retries=0)
    async def gather(task: mesh.Task) -> list[int]:
        return await flaky.map(task, range(5))

    shop.serve(jobs=2)
    assert shop.m.result(gather.submit(shop.m, None), 120) == [0, 1, 2, 3, 4]
