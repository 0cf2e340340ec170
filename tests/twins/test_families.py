"""
One program gets the same answers whether it does its work itself or has children do it.

An article pays $1 for each of its sections, one after another. The handlers' ledger judges.
"""

import asyncio

import pytest

import mesh
from tests.apps.shop import open_shop

pytestmark = [pytest.mark.full, pytest.mark.integration]

SECTIONS = 6
SECTION_S = 4
#: Longer than a whole article.
LONG_S = 45
PROJECT = "/Shop/Client"
#: Where the sections are written: in steps, or in children of each kind.
SHAPES = ("flat", "children", "keyed", "swarm", "grandchildren", "task.map")


class Wiki:
    def __init__(self, shop, shape, restarts):
        self.shop = shop
        self.m = shop.m
        self.shape = shape
        self.restarts = restarts
        self.events = []
        app = shop.app
        self.article = app.handler(name="article")(self._article)
        self.article.on_failure(self._refund)
        self.chapter = app.handler(name="chapter")(self._chapter)
        swarm = {"swarm": "Sections"} if shape == "swarm" else {}
        self.section = app.handler(name="section", **swarm)(self._section)
        self.m.create("Client", kind="swarm", under=app.swarm(self.m), set={"region": "eu"})
        self.m.create("Sections", kind="swarm")

    def serve(self):
        async def serve(m):
            await m.serve(self._mapped, under="/Sections")

        self.shop.serve(jobs=3)
        self.shop.cluster.start("a", serve)

    async def _mapped(self, task):
        await self._section(task, task.input)

    async def _article(self, task: mesh.Task, plan: list) -> None:
        name, first = plan
        for number in range(first, SECTIONS):
            if self.restarts and number == 2 and not first:
                await task.restart([name, number])
            await self._have_written(task, [name, number])

    async def _have_written(self, task, section):
        match self.shape:
            case "flat":
                await self._section(task, section)
            case "keyed":
                await self.section.run(task, section, key=str(section))
            case "grandchildren":
                await self.chapter.run(task, section)
            case "task.map":
                await task.map("sections", [section], under="/Sections")
            case _:
                await self.section.run(task, section)

    async def _chapter(self, task: mesh.Task, section: list) -> None:
        await self.section.map(task, [section])

    async def _section(self, task: mesh.Task, section: list) -> None:
        async def write():
            await asyncio.sleep(SECTION_S)
            self.events.append(f"pay {section[0]}")
            await task.spend(cost=1, last=True)

        await task.step(f"write {section}", write)

    async def _refund(self, task: mesh.Task, plan: list, failure: mesh.Failure) -> None:
        self.events.append(f"refund {plan[0]}")

    def submit(self, name="x", **options):
        return self.article.submit(self.m, [name, 0], under=PROJECT, **options)

    @property
    def paid(self):
        return sum(event.startswith("pay") for event in self.events)

    def until_within_section(self, number):
        self.shop.until(lambda: self.paid == number)
        self.shop.sleep(SECTION_S / 2)

    def finish(self, task):
        self.m.result(task, 300)
        return self.paid


def _case(shape, restarts):
    is_slow = (restarts and shape != "children") or shape == "grandchildren"
    marks = [pytest.mark.slow] if is_slow else []
    return pytest.param((shape, restarts), marks=marks, id=shape + "-restarted" * restarts)


@pytest.fixture(params=[_case(shape, restarts) for shape in SHAPES for restarts in (False, True)])
def wiki(request):
    with open_shop() as shop:
        opened = Wiki(shop, *request.param)
        opened.serve()
        yield opened


@pytest.mark.parametrize("on", ["task", "project", "per_task"])
def test_a_budget_stops_the_same_work_and_counts_the_same_cost(wiki, on):
    m = wiki.m
    task = wiki.submit()
    item = task if on == "task" else PROJECT
    m.set_budget(item, **{"cost": 100, "per_task": 4} if on == "per_task" else {"cost": 4})
    wiki.shop.sleep(LONG_S)

    assert wiki.paid == 4
    shown = m.show(task)
    assert shown["wait"]["code"] == ("whole_budget" if on == "per_task" else "budget")
    assert [it["used"]["cost_usd"] for it in shown["budgets"]] == [4]
    if on == "per_task":
        m.ask("resume", node=task)
    else:
        m.set_budget(item, cost=100)
    assert wiki.finish(task) == SECTIONS
    assert m.show(task)["usage"]["cost_usd"] == SECTIONS
    for root in ("/", PROJECT):
        costliest = m.ask("report", node=root)["costliest"]
        assert [(it["id"], it["estimated_cost_usd"]) for it in costliest] == [(task, SECTIONS)]


@pytest.mark.parametrize("on", ["task", "project"])
def test_the_brake_stops_the_same_work(wiki, on):
    task = wiki.submit()
    item = task if on == "task" else PROJECT
    wiki.until_within_section(3)
    wiki.m.ask("pause", node=item, now=True)
    wiki.shop.sleep(LONG_S)

    assert wiki.paid == 3
    wiki.m.ask("resume", node=item)
    assert wiki.finish(task) == SECTIONS


def test_a_lock_passes_on_after_the_work_and_the_refund(wiki):
    first, second = (wiki.submit(name, lock="page") for name in "xy")
    wiki.until_within_section(3)
    wiki.m.cancel(first)
    wiki.finish(second)

    # A keyed child may be shared, so it finishes before the refund.
    paid = 4 if wiki.shape == "keyed" else 3
    assert wiki.events == [*["pay x"] * paid, "refund x", *["pay y"] * SECTIONS]


def test_a_stopped_project_still_refunds(wiki):
    task = wiki.submit()
    wiki.until_within_section(3)
    wiki.m.ask("pause", node=PROJECT, now=True)
    wiki.m.set_budget(PROJECT, cost=1)
    wiki.shop.sleep(2)
    wiki.m.cancel(task)
    wiki.shop.until(lambda: "refund x" in wiki.events)
    wiki.m.ask("resume", node=PROJECT)
    wiki.m.set_budget(PROJECT, cost=100)
    wiki.shop.sleep(LONG_S)

    assert wiki.events[-1] == "refund x"


def test_the_work_stays_in_its_region(wiki):
    wiki.submit()
    wiki.until_within_section(3)

    running = map(wiki.m.show, wiki.m.list(kind="task", stage="running"))
    regions = {"eu" if PROJECT in it["path"] else it["fields"].get("region") for it in running}
    # A keyed child may be shared, so it has no caller's region.
    assert regions == ({"eu", None} if wiki.shape == "keyed" else {"eu"})
