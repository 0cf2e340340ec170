"""`task.report`: a session sends the latest value of each of its tasks once a second."""

import asyncio
import time
from collections import Counter

import pytest

import mesh
from mesh.api.sdk.link import Link

pytestmark = [pytest.mark.full, pytest.mark.integration]


@pytest.fixture
def requests(monkeypatch):
    counts, ask = Counter(), Link.ask

    async def counting(self, operation, /, **arguments):
        counts[operation] += 1
        return await ask(self, operation, **arguments)

    monkeypatch.setattr(Link, "ask", counting)
    return counts


def progress_of(shop, tasks):
    return [shop.m.show(it).fields.get("progress") for it in tasks]


async def count_up(task: mesh.Task, last: int) -> None:
    for percent in range(last + 1):
        await task.report(percent)
        await asyncio.sleep(0.1)
    await asyncio.sleep(0 if last < 10 else 60)


def count_up_in_a_thread(task: mesh.BlockingTask, last: int) -> None:
    for percent in range(last + 1):
        task.report(percent)
        time.sleep(0.1)
    time.sleep(0 if last < 10 else 60)


@pytest.mark.parametrize("function", [count_up, count_up_in_a_thread])
def test_the_latest_values_arrive_together_also_after_the_first_task_has_ended(
    shop, requests, function
):
    handler = shop.app.handler(retries=0)(function)
    shop.serve(jobs=12)
    short = handler.submit(shop.m, 5)
    shop.until(lambda: progress_of(shop, [short]) != [None])
    tasks = handler.submit_many(shop.m, range(41, 51))
    shop.sleep(10)

    assert progress_of(shop, tasks) == list(range(41, 51))
    assert shop.stage(short) == "done"
    assert requests["progress"] + requests["progress_many"] <= 10


def test_the_values_arrive_singly_if_the_node_refuses_them_together(shop, monkeypatch):
    ask = Link.ask

    async def older_node(self, operation, /, **arguments):
        return await ask(self, operation.replace("_many", "_unknown"), **arguments)

    monkeypatch.setattr(Link, "ask", older_node)
    handler = shop.app.handler(count_up)
    shop.serve(jobs=3)
    tasks = handler.submit_many(shop.m, [21, 22, 23])
    shop.sleep(6)
    assert progress_of(shop, tasks) == [21, 22, 23]


def test_an_unsent_report_does_not_replace_later_progress(shop):
    @shop.app.handler
    async def work(task: mesh.Task) -> None:
        await task.report(10)
        await task.report(20)
        await task.progress(50)
        await asyncio.sleep(60)

    shop.serve()
    task = work.submit(shop.m, None)
    shop.sleep(5)
    assert progress_of(shop, [task]) == [50]


def test_a_handler_that_awaits_nothing_else_is_heard(shop, requests):
    seen = []

    @shop.app.handler
    async def crunch(task: mesh.Task) -> None:
        for percent in range(20):
            time.sleep(0.5)  # noqa: ASYNC251 - stands for a computation
            await task.report(percent)
            seen.append(requests["progress"])

    shop.serve()
    crunch.run(shop.m, None)
    assert seen[-1] >= 4


def test_the_node_writes_only_for_the_callers_claims(shop):
    own, other = (shop.m.create(title).id for title in ("Own", "Other"))
    shop.m.claim(own)
    shop.m.ask("claim", node=other, session="ben")

    assert shop.m.ask("progress_many", percents={own: 30, other: 40}) == [other]
    with pytest.raises(mesh.UsageError, match="0 to 100"):
        shop.m.ask("progress_many", percents={own: 101})
    assert progress_of(shop, [own, other]) == [30, None]
