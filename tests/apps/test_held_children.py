"""A task's end frees none of its keyed children from its limits (search seeds 167031, 167045)."""

import asyncio

import pytest

import mesh

pytestmark = [pytest.mark.full, pytest.mark.integration]
PROJECT = "/Shop/Client"


class Wiki:
    """An article has six keyed sections, each of which takes 4 s and costs $1."""

    def __init__(self, shop, *, has_refund=True):
        self.events = []
        self.article = shop.app.handler(name="article")(self._article)
        self.section = shop.app.handler(name="section")(self._section)
        if has_refund:
            self.article.on_failure(self._refund)
        shop.m.create("Client", kind="swarm", under=shop.app.swarm(shop.m))

    async def _article(self, task: mesh.Task, count: int) -> int:
        return len(await self.section.map(task, range(count), key="shared"))

    async def _section(self, task: mesh.Task, number: int) -> int:
        await asyncio.sleep(4)
        self.events.append("pay")
        await task.spend(cost=1)
        return number

    async def _refund(self, task: mesh.Task, count: int, failure: mesh.Failure) -> None:
        self.events.append("refund")


LIMITS = {
    "pause": lambda m, task: m.ask("pause", node=task),
    "brake": lambda m, task: m.ask("pause", node=PROJECT, now=True),
    "budget": lambda m, task: m.set_budget(task, cost=2),
    "per_task": lambda m, task: m.set_budget("/Shop", cost=100, per_task=2),
}


@pytest.mark.parametrize("limit", LIMITS)
def test_a_cancellation_refunds_and_spends_no_more(shop, limit):
    wiki = Wiki(shop)
    shop.serve()
    task = wiki.article.submit(shop.m, 6, under=PROJECT)
    shop.until(lambda: wiki.events)
    LIMITS[limit](shop.m, task)
    shop.sleep(15)
    paid = len(wiki.events)
    assert paid <= 2

    shop.m.cancel(task)
    shop.sleep(30)
    assert wiki.events == [*["pay"] * paid, "refund"]
    assert wiki.section.map(shop.m, range(6), key="shared") == list(range(6))
    assert wiki.events.count("pay") == 6


def test_the_limit_may_be_reached_after_the_end(shop):
    wiki = Wiki(shop)
    shop.m.set_budget(PROJECT, cost=3)
    shop.serve()
    task = wiki.article.submit(shop.m, 6, under=PROJECT)
    shop.until(lambda: wiki.events)
    shop.m.cancel(task)
    shop.until(lambda: "refund" in wiki.events)
    assert wiki.events == ["pay", "pay", "pay", "refund"]


def test_the_lock_passes_on(shop):
    wiki = Wiki(shop, has_refund=False)
    shop.serve()
    first = wiki.article.submit(shop.m, 6, lock="page")
    shop.until(lambda: wiki.events)
    shop.m.ask("pause", node=first)
    second = wiki.article.submit(shop.m, 4, lock="page")
    shop.m.cancel(first)
    assert shop.m.result(second, 90) == 4
    assert len(wiki.events) == 4


def test_a_child_that_another_task_awaits_goes_on(shop):
    wiki = Wiki(shop)
    shop.serve()
    first, second = (wiki.article.submit(shop.m, 3, under=PROJECT) for _ in range(2))
    shop.until(lambda: wiki.events)
    shop.m.ask("pause", node=first)
    shop.m.cancel(first)
    assert shop.m.result(second, 60) == 3
    shop.until(lambda: "refund" in wiki.events)
    assert wiki.events == ["pay", "pay", "pay", "refund"]
