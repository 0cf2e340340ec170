"""Parallel branches may call one step, and its arguments tell the calls apart."""

import asyncio
import sys
from itertools import count

import pytest

import mesh
from mesh.testing import Cluster

pytestmark = [pytest.mark.full, pytest.mark.integration]


def outcome(app, handler, *, stops=False):
    with Cluster(["a"], virtual=True, seed=1) as cluster, cluster.connect("a") as m:
        cluster.start("a", lambda m: app.serve(m, jobs=4))
        task = handler.submit(m, None)
        if stops:
            cluster.sleep("5s")
            cluster.stop("a")
            cluster.start("a", lambda m: app.serve(m, jobs=4))
        try:
            return m.result(task, 90)
        except mesh.TaskFailed as error:
            return str(error)


def test_branches_that_come_in_another_order_find_their_results_and_children():
    app = mesh.App("Shop")
    calls = []
    runs = count()

    @app.handler
    async def ship(task: mesh.Task, item: int) -> int:
        calls.append(f"ship {item}")
        await asyncio.sleep(1)
        return item

    @mesh.step
    async def pay(item: int) -> int:
        calls.append(f"pay {item}")
        return 10 * item

    @mesh.step
    async def deliver(item: int) -> int:
        await ship.submit(mesh.current_task(), item)
        await asyncio.sleep(8)
        return item

    @app.handler
    async def sell(task: mesh.Task) -> list[int]:
        is_reversed = next(runs) % 2

        async def branch(item):
            await asyncio.sleep((3 - item if is_reversed else item) / 2)
            return await pay(item) + await deliver(item)

        return await asyncio.gather(*map(branch, range(3)))

    assert outcome(app, sell, stops=True) == [0, 11, 22]
    assert sorted(calls) == ["pay 0", "pay 1", "pay 2", "ship 0", "ship 1", "ship 2"]


@pytest.mark.parametrize(
    ("changes", "refusal", "paid"), [(True, "other arguments", 2), (False, "parallel branches", 1)]
)
def test_changed_or_equal_arguments_fail_the_task_before_it_pays_twice(changes, refusal, paid):
    app = mesh.App("Shop")
    calls = []
    stamps = count()

    @mesh.step
    async def pay(stamp: int) -> None:
        calls.append(stamp)
        await asyncio.sleep(1)

    @app.handler
    async def sell(task: mesh.Task) -> None:
        async def branch():
            await pay(next(stamps) if changes else 0)

        await asyncio.gather(branch(), branch())
        await task.sleep("15s", name="pause")

    assert refusal in outcome(app, sell)
    assert len(calls) <= paid


@pytest.mark.parametrize("in_threads", [False, True])
def test_calls_behind_a_semaphore_each_run_once_across_a_stop(in_threads):
    app = mesh.App("Tools")
    ended = []

    @mesh.step
    async def look_up(item: int) -> int:
        await asyncio.sleep(7 * item % 5 + 1)
        ended.append(item)
        return 10 * item

    @mesh.step
    def read(item: int) -> int:
        ended.append(item)
        return 10 * item

    @app.handler
    async def all_of(task: mesh.Task) -> list[int]:
        limit = asyncio.Semaphore(2)

        async def limited(item):
            async with limit:
                return await (asyncio.to_thread(read, item) if in_threads else look_up(item))

        results = await asyncio.gather(*map(limited, range(12)))
        await task.sleep("15s", name="pause")
        return results

    assert outcome(app, all_of, stops=True) == list(range(0, 120, 10))
    assert sorted(ended) == list(range(12))


@pytest.mark.parametrize("in_thread", [False, True])
def test_an_exit_in_a_gathered_step_fails_only_its_task(shop, in_thread):
    def check(number):
        return sys.exit("bad file") if number == 1 else number

    @mesh.step
    async def convert(number: int) -> int:
        return check(number)

    @shop.app.handler(retries=0)
    async def job(task: mesh.Task, number: int) -> list[int]:
        call = asyncio.to_thread(mesh.step(check), number) if in_thread else convert(number)
        return list(await asyncio.gather(call))

    shop.serve()
    first, bad, last = job.map(shop.m, range(3), return_exceptions=True)
    assert (first, last) == ([0], [2])
    assert "bad file" in str(bad)
