"""A task that a run submits stays under its maker's project, wherever it lies."""

import asyncio

import pytest

import mesh

pytestmark = [pytest.mark.full, pytest.mark.integration]
PROJECT = "/Shop/Client"


class Mails:
    """A plan submits five mails, each of which takes 4 s and costs $1."""

    def __init__(self, shop, call, *, is_nested=False, **options):
        self.paid = []
        self.call = call
        self.mail = shop.app.handler(name="mail", **options)(self._mail)
        self.inner = shop.app.handler(name="inner")(self._submit)
        self.plan = shop.app.handler(name="plan")(self._delegate if is_nested else self._submit)
        shop.m.create("Client", kind="swarm", under=shop.app.swarm(shop.m))

    async def _delegate(self, task: mesh.Task) -> None:
        await self.inner.run(task, None, key="shared")

    async def _submit(self, task: mesh.Task) -> None:
        await self.mail.submit_many(task, range(5), **self.call)

    async def _mail(self, task: mesh.Task, number: int) -> None:
        await asyncio.sleep(4)
        self.paid.append(number)
        await task.spend(cost=1)


@pytest.mark.parametrize(
    ("call", "options"),
    [({"key": "may"}, {}), ({}, {"swarm": "Mail"}), ({}, {"is_nested": True})],
    ids=["key", "swarm", "from a keyed child"],
)
def test_a_projects_budget_covers_it(shop, call, options):
    mails = Mails(shop, call, **options)
    shop.m.set_budget(PROJECT, cost=3)
    shop.serve()
    mails.plan.run(shop.m, None, under=PROJECT)
    shop.sleep(30)

    assert 2 <= len(mails.paid) <= 3
    assert shop.m.show(PROJECT)["budgets"][0]["used"]["cost_usd"] == len(mails.paid)
    shop.m.set_budget(PROJECT, cost=30)
    shop.until(lambda: len(mails.paid) == 5)


def test_a_projects_brake_holds_it(shop):
    mails = Mails(shop, {"key": "may"})
    shop.serve()
    mails.plan.run(shop.m, None, under=PROJECT)
    shop.m.ask("pause", node=PROJECT, now=True)
    shop.sleep(20)
    assert mails.paid == []

    shop.m.ask("resume", node=PROJECT)
    shop.until(lambda: len(mails.paid) == 5)


def test_it_has_a_limit_for_each_task_and_a_rank_of_its_own(shop):
    mails = Mails(shop, {"key": "may"})
    shop.m.set_budget(PROJECT, cost=100, per_task=2)
    shop.serve()
    mails.plan.run(shop.m, None, under=PROJECT)
    shop.until(lambda: len(shop.m.list(handler="mail", stage="done")) == 5)

    costliest = shop.m.ask("report", node=PROJECT)["costliest"]
    assert [it["estimated_cost_usd"] for it in costliest] == [1, 1, 1]


def test_a_named_place_takes_it_out_of_the_project(shop):
    mails = Mails(shop, {"key": "may", "under": "/Shop"})
    shop.m.set_budget(PROJECT, cost=3)
    shop.serve()
    mails.plan.run(shop.m, None, under=PROJECT)
    shop.until(lambda: len(mails.paid) == 5)
    assert shop.m.show(PROJECT)["budgets"][0]["used"]["cost_usd"] == 0


def test_a_stopped_project_does_not_hold_what_an_on_failure_submits(shop):
    mails = Mails(shop, {})

    @shop.app.handler(retries=0)
    async def order(task: mesh.Task) -> None:
        raise mesh.Fail("no stock")

    @order.on_failure
    async def apologize(task: mesh.Task, value: None, failure: mesh.Failure) -> None:
        await mails.mail.submit(task, 7, key="sorry")

    shop.serve()
    shop.failure_of(order.submit(shop.m, None, under=PROJECT))
    shop.m.ask("pause", node=PROJECT, now=True)
    shop.until(lambda: mails.paid == [7])
