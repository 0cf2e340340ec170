"""
A task and its children are one unit. `tests/twins/test_families.py` compares them with flat work.

Other tools have counted a child's cost only at its end (aflock 135), missed a schedule's children
(hermes-telemetry 108), and ended detached work with its maker (posthog 38487, sdk-java 1319).
"""

import asyncio
import contextvars
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
import trio

import mesh
from mesh.api.sdk.loops import loop, queues
from mesh.features.budgets import budget_registers
from mesh.features.budgets.family_costs import FamilyCosts
from mesh.worknode.syntax.text import id_bytes
from tests.apps.shop import open_shop

pytestmark = [pytest.mark.full, pytest.mark.integration]
PROJECT = "/Shop/Client"


class Wiki:
    """Articles whose sections take 4 s and cost $1 each."""

    def __init__(self, shop, *, key=None, **options):
        self.m = shop.m
        self.paid = []
        self.key = key
        self.article = shop.app.handler(name="article", **options)(self._article)
        self.section = shop.app.handler(name="section")(self._section)
        shop.m.create("Client", kind="swarm", under=shop.app.swarm(shop.m))

    async def _article(self, task: mesh.Task, count: int) -> int:
        keyed = {"key": self.key} if self.key else {}
        return len(await self.section.map(task, range(count), **keyed))

    async def _section(self, task: mesh.Task, number: int) -> int:
        await asyncio.sleep(4)
        self.paid.append(number)
        await task.spend(cost=1)
        return number

    def sections(self):
        return [self.m.show(it) for it in self.m.list(handler="section")]


def flags_of(shop, task):
    return [flag["message"] for flag in shop.m.show(task).get("flags") or ()]


def alerts(shop):
    return [it["code"] for it in shop.m.ask("causes") if it["is_alert"]]


# -- limits -------------------------------------------------------------------------------------


def test_a_pause_holds_the_children_and_uses_none_of_their_parents_time(shop):
    wiki = Wiki(shop, timeout=30, retries=0)
    shop.serve()
    task = wiki.article.submit(shop.m, 4)
    shop.until(lambda: wiki.paid)
    shop.sleep(1)
    assert shop.m.ask("pause", node=task)["running"] == 2
    shop.sleep(40)

    assert len(wiki.paid) == 2
    waiting = [it for it in wiki.sections() if it["stage"] == "paused"]
    assert [it["wait"]["hint"] for it in waiting] == [f"mesh resume {task[:8]}"] * 2
    shop.m.ask("resume", node=task)
    assert shop.m.result(task, 60) == 4


def test_a_keyed_child_is_held_only_by_what_covers_all_its_callers(shop):
    wiki = Wiki(shop, key="shared")
    first, second = (wiki.article.submit(shop.m, 4, under=PROJECT) for _ in range(2))
    shop.serve()
    shop.until(lambda: wiki.paid)
    shop.m.ask("pause", node=PROJECT, now=True)
    shop.sleep(15)
    assert len(wiki.paid) == 1

    shop.m.ask("pause", node=first, now=True)
    shop.m.ask("resume", node=PROJECT)
    assert shop.m.result(second, 60) == 4
    assert sorted(wiki.paid) == [0, 1, 2, 3]


def test_a_program_that_awaits_a_keyed_child_is_not_held_by_its_caller(shop):
    wiki = Wiki(shop, key="shared")
    shop.serve()
    task = wiki.article.submit(shop.m, 3)
    shop.m.set_budget(task, cost=1)
    shop.sleep(15)
    assert wiki.paid == [0]

    assert wiki.section.map(shop.m, [2], key="shared") == [2]
    assert wiki.paid == [0, 2]


def test_a_submitted_task_is_under_the_project_but_not_under_its_maker(shop):
    wiki = Wiki(shop)

    @shop.app.handler
    async def plan(task: mesh.Task) -> None:
        await wiki.section.submit_many(task, range(4))
        await task.receive()

    shop.serve()
    task = plan.submit(shop.m, None, under=PROJECT)
    shop.m.set_budget(task, cost=1)
    shop.m.set_budget(PROJECT, cost=3)
    shop.sleep(25)
    assert len(wiki.paid) == 3


@pytest.mark.parametrize("limit", [{"cost": 5}, {"cost": 100, "per_task": 5}], ids=str)
def test_children_that_are_still_running_count_together(shop, limit):
    paid = []

    @shop.app.handler
    async def agent(task: mesh.Task, number: int) -> None:
        await asyncio.sleep(number)
        while True:
            await asyncio.sleep(3)
            paid.append(number)
            await task.spend(cost=1)

    @shop.app.handler
    async def team(task: mesh.Task) -> None:
        await agent.map(task, range(3))

    task = team.submit(shop.m, None)
    shop.m.set_budget(task, **limit)
    shop.serve(jobs=3)
    shop.sleep(25)
    assert 5 <= len(paid) <= 7, "each other child may finish its request"
    assert shop.m.list(stage="running") == []


def test_the_children_of_a_schedules_task_are_under_its_projects_budget(shop):
    wiki = Wiki(shop, key="nightly")
    shop.m.set_budget(PROJECT, cost=2)
    wiki.article.schedule(shop.m, "@yearly", 4, under=PROJECT)
    shop.serve()
    wiki.article.fire(shop.m)
    shop.sleep(20)
    assert len(wiki.paid) == 2


def test_a_timeout_ends_the_grandchildren_but_not_what_a_child_has_submitted(shop):
    wiki = Wiki(shop)

    @shop.app.handler
    async def chapter(task: mesh.Task) -> None:
        await wiki.section.submit(task, 7, set={"not_before": "10s"})
        await wiki.section.run(task, 1, set={"not_before": "2s"})

    @shop.app.handler(timeout=2, retries=0)
    async def book(task: mesh.Task) -> None:
        await chapter.run(task, None)

    shop.serve(jobs=3)
    book.submit(shop.m, None, under=PROJECT)
    shop.sleep(20)
    assert wiki.paid == [7]


def test_a_handlers_own_swarm_limits_only_that_handler(shop):
    wiki = Wiki(shop, swarm="Articles")
    shop.m.set_budget(shop.app.swarm(shop.m, wiki.article), cost=1)
    shop.serve()
    assert wiki.article.run(shop.m, 3) == 3
    assert not any("Articles" in it["path"] for it in wiki.sections())


def test_a_projects_rate_covers_keyed_children(shop):
    wiki = Wiki(shop, key="shared")
    shop.m.set_rate(PROJECT, "3/1m")
    shop.serve(jobs=5)
    wiki.article.submit(shop.m, 4, under=PROJECT)
    shop.sleep(20)
    assert len(wiki.paid) == 2


def test_a_moved_parent_takes_its_children_under_the_new_budget(shop):
    wiki = Wiki(shop)
    shop.m.set_budget(PROJECT, cost=3)
    shop.serve()
    task = wiki.article.submit(shop.m, 5)
    shop.until(lambda: wiki.paid)
    shop.m.move(task, under=PROJECT)
    shop.sleep(25)
    assert len(wiki.paid) == 3
    shop.m.set_budget(PROJECT, cost=9)
    assert shop.m.result(task, 60) == 5
    assert len(wiki.sections()) == len(wiki.paid) == 5


def test_an_older_limit_for_each_task_counts_children_once_it_is_set_again(shop, monkeypatch):
    wiki = Wiki(shop)
    with monkeypatch.context() as older:
        older.setattr(budget_registers, "_WITH_CHILDREN", "unknown")
        shop.m.set_budget(PROJECT, cost=100, per_task=2)
    shop.m.set_budget(PROJECT, cost=200)
    shop.serve()
    assert wiki.article.run(shop.m, 3, under=PROJECT) == 3

    shop.m.set_budget(PROJECT, per_task=2)
    task = wiki.article.submit(shop.m, 3, under=PROJECT)
    shop.sleep(20)
    assert len(wiki.paid) == 3 + 2
    # Resuming any of the family lets all of it go on.
    shop.m.ask("resume", node=next(it for it in wiki.sections() if it["stage"] != "done")["id"])
    assert shop.m.result(task, 60) == 3


def test_the_kept_cost_of_a_family_equals_a_fresh_sum():
    with open_shop("a", "b") as shop:
        wiki = Wiki(shop)

        @shop.app.handler
        async def book(task: mesh.Task) -> None:
            await wiki.article.run(task, 2)
            await wiki.article.map(task, [1, 3])

        shop.m.set_budget(PROJECT, cost=100, per_task=50)
        shop.serve()
        task = book.submit(shop.m, None, under=PROJECT)

        async def sums(node):
            both = node.services.get(FamilyCosts), FamilyCosts()
            return {costs.below(node, id_bytes(task), 0) for costs in both}

        seen = []
        while seen[-1:] != [{6_000_000}]:
            shop.sleep(1)
            seen.append(shop.cluster._thread("a").call(sums))
            assert len(seen[-1]) == 1
            assert len(seen) < 60


def test_a_pruning_keeps_a_keyed_childs_cost_in_its_callers_budget(shop):
    wiki = Wiki(shop, key="shared")
    for item in (PROJECT, "/Shop"):
        shop.m.set_budget(item, cost=100, per="total")
    shop.serve()
    wiki.article.run(shop.m, 2, under=PROJECT)
    shop.sleep("9d", leap=True)
    shop.m.ask("prune", older_than="1d", yes=True)
    shop.until(lambda: not shop.m.list(kind="task"))
    assert [it["used"]["cost_usd"] for it in shop.m.show(PROJECT)["budgets"]] == [2, 2]


# -- a project's other settings -----------------------------------------------------------------


def test_a_projects_gate_reviews_the_task_and_not_its_children(shop):
    wiki = Wiki(shop)
    shop.m.ask("gate_add", name="editor", on=PROJECT, human=True)
    shop.serve()
    task = wiki.article.submit(shop.m, 2, under=PROJECT)
    shop.until(lambda: shop.stage(task) == "review")
    assert [(it["stage"], PROJECT in it["path"]) for it in wiki.sections()] == [("done", True)] * 2


def test_a_child_that_a_program_puts_into_a_project_has_its_gate(shop):
    wiki = Wiki(shop)

    @shop.app.handler
    async def plan(task: mesh.Task) -> None:
        await wiki.section.run(task, 1, under=PROJECT)

    shop.m.ask("gate_add", name="editor", on=PROJECT, human=True)
    shop.serve()
    plan.submit(shop.m, None, under=PROJECT)
    shop.until(lambda: [it["stage"] for it in wiki.sections()] == ["review"])


def test_a_childs_key_exempts_no_other_task_from_a_projects_settings(shop):
    Wiki(shop)
    shop.m.ask("gate_add", name="editor", on=PROJECT, human=True)
    held = shop.m.create("Held", under=PROJECT)
    shop.m.ask("claim", node=held)
    as_child = {"under": PROJECT, "made_by": held}
    task = shop.m.ask("create", title="Mine", key="step:1:beside", **as_child)["id"]
    shop.m.ask("claim", node=task)
    shop.m.ask("done", node=task)
    assert shop.stage(task) == "review"

    shop.m.update(PROJECT, set={"tasks_max": 1})
    with pytest.raises(mesh.MeshError, match="tasks_max"):
        shop.m.ask("create", title="More", key="submit:2:beside", **as_child)


@pytest.mark.parametrize(
    "setting", [{"expires_after": "5s"}, {"exclusive": "always"}, {"tasks_max": 1}], ids=str
)
def test_a_projects_setting_for_its_tasks_spares_their_children(shop, setting):
    wiki = Wiki(shop)
    shop.m.update(PROJECT, set=setting)
    if "exclusive" in setting:
        shop.m.ask("voters_add", who="a")
        shop.sleep(8)  # The voters elect a leader.
    shop.serve()
    assert wiki.article.run(shop.m, 3, under=PROJECT) == 3


# -- children that are given up -----------------------------------------------------------------


class Trips:
    def __init__(self, shop):
        self.booked = []
        self.book = shop.app.handler(name="book")(self._book)

    async def _book(self, task: mesh.Task, hotel: str) -> str:
        await task.sleep({"slow": 10, "full": 1}.get(hotel, 0))
        if hotel == "full":
            raise mesh.Fail("no rooms")
        await task.step("book", self.booked.append, hotel)
        return hotel


async def with_wait_for(task, book):
    with suppress(TimeoutError):
        return await asyncio.wait_for(book.run(task, "slow"), 3)
    return await book.run(task, "other")


async def with_a_group(task, book):
    with suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(book.run(task, "slow"))
            group.create_task(book.run(task, "full"))
    return await book.run(task, "other")


async def with_a_race(task, book):
    calls = [asyncio.create_task(book.run(task, it)) for it in ("slow", "other")]
    [winner], [loser] = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
    loser.cancel()
    return winner.result()


@pytest.mark.parametrize("choose", [with_wait_for, with_a_group, with_a_race])
def test_a_child_that_is_given_up_books_nothing_also_in_a_later_run(shop, choose):
    trips = Trips(shop)

    @shop.app.handler
    async def trip(task: mesh.Task) -> str:
        hotel = await choose(task, trips.book)
        await task.sleep(30)
        return hotel

    shop.serve(jobs=4, linger=0)
    task = trip.submit(shop.m, None)
    assert shop.m.result(task, 200) == "other"
    shop.sleep(15)
    assert (trips.booked, flags_of(shop, task)) == (["other"], [])


def test_a_child_is_given_up_under_trio(shop):
    app = shop.app
    booked = []

    @app.handler
    async def book(task: mesh.Task, hotel: str) -> None:
        await trio.sleep(10 if hotel == "slow" else 0)
        await task.step("book", booked.append, hotel)

    @app.handler
    async def trip(task: mesh.Task) -> None:
        with trio.move_on_after(3):
            await book.run(task, "slow")
        await book.run(task, "other")
        await trio.sleep(15)

    async def main():
        async with shop.cluster.connect("a") as m, trio.open_nursery() as nursery:
            nursery.start_soon(lambda: app.serve(m, jobs=3))
            await trip.run(m, None)
            nursery.cancel_scope.cancel()

    trio.run(main)
    assert booked == ["other"]


@pytest.mark.parametrize("interrupt", ["kill", "stop"])
def test_an_interruption_cancels_no_child(interrupt):
    with open_shop("web", "a") as shop:
        trips = Trips(shop)

        @shop.app.handler
        async def trip(task: mesh.Task) -> str:
            return await trips.book.run(task, "slow")

        shop.serve(trip, nodes=["a"], grace=1)
        shop.serve(trips.book, nodes=["web"])
        task = trip.submit(shop.m, None)
        shop.until(lambda: shop.m.list(handler="book"))
        getattr(shop.cluster, interrupt)("a")
        shop.until(lambda: trips.booked)
        shop.serve(trip, nodes=["web"])
        assert (shop.m.result(task, 200), trips.booked) == ("slow", ["slow"])


@pytest.mark.parametrize("catcher", ["handler", "branch", "wait"])
def test_a_child_that_finishes_after_a_caught_gather_flags_its_parent(shop, catcher):
    trips = Trips(shop)

    async def with_fallback(task, booking):
        try:
            await booking
        except mesh.TaskFailed:
            await trips.book.run(task, "other")

    @shop.app.handler
    async def trip(task: mesh.Task) -> None:
        slow, full = (trips.book.run(task, it) for it in ("slow", "full"))
        if catcher == "handler":
            await with_fallback(task, asyncio.gather(slow, full))
        elif catcher == "branch":
            await asyncio.gather(slow, with_fallback(task, full))
        else:
            calls = map(asyncio.ensure_future, (slow, full))
            [failed], [other] = await asyncio.wait([*calls], return_when=asyncio.FIRST_EXCEPTION)
            await with_fallback(task, failed)
            await other
        await asyncio.sleep(15)

    shop.serve(jobs=4)
    task = trip.submit(shop.m, None)
    shop.m.result(task, 100)
    assert trips.booked == ["other", "slow"]
    assert ["without its child" in it for it in flags_of(shop, task)] == [True] * (
        catcher == "handler"
    )


def test_a_synchronous_parent_that_returns_leaves_no_child(shop):

    trips = Trips(shop)
    pool = ThreadPoolExecutor()
    fall_back = shop.app.handler(name="fall_back")(trips.book.function)

    @shop.app.handler
    def trip(task: mesh.BlockingTask) -> str:
        slow = pool.submit(contextvars.copy_context().run, trips.book.run, task, "slow")
        with suppress(TimeoutError):
            return slow.result(3)
        return fall_back.run(task, "other")

    shop.serve(jobs=4)
    assert trip.run(shop.m, None) == "other"
    shop.sleep(15)
    pool.shutdown()
    assert trips.booked == ["other"]


# -- what is left of a task ---------------------------------------------------------------------


def test_a_synchronous_parent_that_times_out_frees_its_tenant(shop):
    wiki = Wiki(shop)

    @shop.app.handler(timeout=5, retries=5)
    def order(task: mesh.BlockingTask) -> int:
        return len(wiki.section.map(task, range(3)))

    shop.with_tenants(running=1)
    shop.serve(jobs=3)
    assert shop.m.result(order.submit(shop.m, None, tenant="acme"), 200) == 3
    assert sorted(wiki.paid) == [0, 1, 2]


def test_a_restarted_task_is_refunded_after_its_thread_with_its_last_input(shop):
    events = []

    @shop.app.handler
    def box(task: mesh.BlockingTask, month: int) -> None:
        if month < 3:
            task.restart(month + 1)
        events.append("packs")
        time.sleep(20)
        events.append("ships")

    box.on_failure(lambda task, month, failure: events.append(f"refunds {month}"))
    shop.serve(jobs=3)
    task = box.submit(shop.m, 1)
    shop.until(lambda: events)
    shop.m.cancel(task)
    shop.until(lambda: len(events) == 3)
    assert events == ["packs", "ships", "refunds 3"]


def test_a_schedule_waits_for_the_undo_of_its_last_task_and_says_so(shop):
    events = []

    @shop.app.handler
    async def rebuild(task: mesh.Task) -> None:
        events.append("builds")
        raise mesh.Fail("the source is away")

    @rebuild.on_failure
    async def clean(task: mesh.Task, _: None, failure: mesh.Failure) -> None:
        await asyncio.sleep(100)
        events.append("cleans")

    shop.serve(jobs=3)
    rebuild.schedule(shop.m, "every 1m", None)
    shop.until(lambda: events)
    shop.sleep(65)
    [problem] = filter(None, (it["problem"] for it in shop.m.ask("trigger_list")))
    assert "waits for the end of task" in problem
    shop.until(lambda: len(events) >= 3, 200)
    assert events[:3] == ["builds", "cleans", "builds"]


def test_a_refund_behind_a_task_that_waits_for_the_budget_raises_an_alert(shop):
    wiki = Wiki(shop)
    refund = shop.app.handler(name="refund", tenant_budget=False)(lambda task: None)
    shop.with_tenants()
    shop.m.set_budget("/Shop", cost=1, per="30d", each_tenant=True)
    shop.serve()
    wiki.section.run(shop.m, 1, tenant="acme")
    sale = wiki.section.submit(shop.m, 2, tenant="acme", lock="order")
    task = refund.submit(shop.m, None, tenant="acme", lock="order")
    assert alerts(shop) == ["behind_budget"]
    shop.m.cancel(sale)
    shop.m.result(task, 30)
    assert alerts(shop) == []


# -- workers that do not fit --------------------------------------------------------------------


def deploy(shop, monkeypatch, version, undone):
    monkeypatch.setenv("MESH_WORKER_VERSION", version)
    app = mesh.App("Shop")

    @app.handler(retries=0)
    async def write(task: mesh.Task) -> str:
        await task.step("draft", str, f"prompt {version}")
        await task.receive()
        return version

    write.on_failure(lambda task, _, failure: undone.append(failure.reason))
    shop.cluster.stop("a")
    shop.serve(app=app, linger=0)
    return write


@pytest.mark.parametrize("is_lasting", [False, True])
def test_a_worker_with_other_code_leaves_the_task(shop, monkeypatch, is_lasting):
    monkeypatch.setattr(loop, "LEFT_S", 30)
    monkeypatch.setattr(queues, "_WAIT_S", 10)
    undone = []
    task = deploy(shop, monkeypatch, "2", undone).submit(shop.m, None)
    shop.until(lambda: shop.stage(task) == "waiting")
    deploy(shop, monkeypatch, "1", undone)
    shop.m.send(task, "go on")
    shop.sleep(20)

    [why] = shop.m.ask("why", node=task)
    assert (why["wait"]["code"], why["wait"]["needs_person"]) == ("unfit", False)
    assert "version 2" in why["wait"]["message"]
    assert [it["cause"] for it in shop.m.show(task)["attempts"]] == ["waiting", "unfit"]
    if is_lasting:
        shop.until(shop.m.questions)
    deploy(shop, monkeypatch, "2", undone)
    for question in shop.m.questions():
        assert "version 2" in question["text"]
        shop.m.answer(question, "go on")
    assert (shop.m.result(task, 60), undone) == ("2", [])


def test_a_task_that_only_an_unfit_worker_has_taken_raises_an_alert(shop, monkeypatch):
    task = deploy(shop, monkeypatch, "2", []).submit(shop.m, None)
    shop.until(lambda: shop.stage(task) == "waiting")
    deploy(shop, monkeypatch, "1", [])
    shop.m.send(task, "go on")
    shop.sleep(5)
    shop.cluster.stop("a")
    shop.cluster.skew("a", "11m")
    assert alerts(shop) == ["unfit"]


# -- what people see ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("value", "title"),
    [
        ("Tides", "Tides"),
        ({"topic": "Tides", "pages": [1, 2], "note": None}, "topic: Tides, pages: 1, 2"),
        ([{"é": {"deep": True}}, []], "deep: True"),
    ],
)
def test_a_childs_title_gives_its_input_in_words(shop, value, title):
    child = shop.app.handler(name="child")(lambda task, _: None)
    parent = shop.app.handler(name="parent")(lambda task: child.run(task, value))
    shop.serve()
    parent.run(shop.m, None)
    assert [it["title"] for it in shop.m.list(handler="child")] == [f"child {title}"]
