"""The calls of a handler, and the loop that serves an app."""

import asyncio
import functools
import time
from collections import Counter
from dataclasses import dataclass
from datetime import UTC, datetime

import pytest
import trio

import mesh
from mesh.testing import rehearsals
from tests.apps.shop import open_shop

pytestmark = [pytest.mark.full, pytest.mark.integration]


@dataclass
class Order:
    id: int
    at: datetime = datetime(2027, 1, 4, tzinfo=UTC)


@pytest.mark.parametrize("style", ["sync", "asyncio", "trio"])
def test_typed_values_pass_between_sync_and_async_handlers_in_one_job(shop, style):
    app = shop.app

    @app.handler
    def pack(task: mesh.BlockingTask, order: Order) -> datetime:
        return order.at

    @app.handler(priority="high", timeout="5m")
    async def sell(task: mesh.Task, orders: list[Order]) -> list[datetime]:
        return await pack.map(task, orders)

    @app.handler
    def outer(task: mesh.BlockingTask) -> datetime:
        return sell.run(task, [Order(1), Order(1)])[1]

    async def serve(m):
        await app.serve(m)

    async def start_under_trio():
        shop.cluster.start("a", serve)

    if style == "trio":
        trio.run(start_under_trio)
    else:
        shop.cluster.start("a", serve if style == "asyncio" else app.serve)

    assert outer.run(shop.m, None) == Order(1).at
    packed = shop.m.list(handler="pack")
    assert [(it["handler"], it["priority"]) for it in packed] == [("pack", 1)] * 2


def test_a_worker_leaves_what_it_has_no_code_for_and_other_loops_keep_away(shop):
    m = shop.m
    heavy = mesh.Handler[Order, int](shop.app, "heavy")
    light = shop.app.handler(name="light")(lambda task, text: text.upper())
    taken = []
    declared = heavy.submit(m, Order(1))
    shop.serve()
    plain = m.create("Review the prices", under="/Shop")

    assert light.run(m, "a") == "A"
    shop.sleep(5)
    assert "names no handler" in str(m.ask("why", node=plain))
    assert "handler:heavy" in str(m.ask("why", node=declared))
    m.serve(lambda task: taken.append(task.title), under="/Shop", until_empty=True)
    assert taken == ["Review the prices"]
    assert m.ask("ready", claim=True) is None
    assert [it.id for it in m.ready()] == [declared]
    assert m.backlog(under="/Shop")["ready"] == 1

    other = mesh.App("Shop")
    other.handler(name="heavy")(lambda task, order: order["id"])
    shop.serve(app=other)
    assert heavy.result(m, declared, 30) == 1
    with pytest.raises(mesh.UsageError):
        light.result(m, declared)


def test_a_users_own_skill_of_that_form_stays_an_ordinary_skill(shop):
    task = shop.m.create("Old", set={"skills": "handler:old"})
    shop.m.serve(lambda task: "done", under="/", skills=None, until_empty=True)

    assert shop.m.result(task) == "done"
    assert "handler" not in shop.m.show(task)


def test_a_task_from_outside_gets_its_limits_and_a_wrong_one_no_call(shop):
    calls = []

    @shop.app.handler(timeout=5, retries=1)
    async def sell(task: mesh.Task, order: Order) -> int:
        calls.append(order.id)
        await asyncio.sleep(999 * order.id)
        return order.id

    def create(value):
        return shop.m.create("Sale", under="/Shop", input=value, set={"skills": "handler:sell"})

    shop.serve()

    assert "at id" in shop.failure_of(create({"id": "7"})).reason
    assert sell.result(shop.m, create({"id": 0}), 30) == 0
    shop.failure_of(hanging := create({"id": 1}))
    assert calls == [0, 1, 1]
    assert shop.m.show(hanging)["handler"] == "sell"


def test_a_result_that_does_not_fit_is_not_paid_for_twice(shop):
    calls = []

    @shop.app.handler
    def sell(task: mesh.BlockingTask) -> Order:
        calls.append(1)
        return {"id": None}

    shop.serve()

    assert "at id" in shop.failure_of(sell.submit(shop.m, None)).reason
    assert calls == [1]


def test_submit_many_checks_all_inputs_first_and_finds_its_tasks_by_a_key(shop):
    m = shop.m
    sell = mesh.Handler[Order, None](shop.app, "sell")
    refund = mesh.Handler[Order, None](shop.app, "refund")
    orders = [Order(number % 100) for number in range(105)]

    with pytest.raises(mesh.UsageError, match="input 105"):
        sell.submit_many(m, [*orders, Order("x")])
    assert m.list(kind="task") == []
    ids = sell.submit_many(m, iter(orders), key="march")
    assert len(set(ids)) == 105
    assert sell.submit_many(m, orders[3:1:-1], key="march") == [ids[3], ids[2]]
    assert sell.submit(m, Order(1), key="1") != refund.submit(m, Order(1), key="1")
    with pytest.raises(mesh.Conflict):
        sell.submit(m, Order(2), key="1")
    assert m.ask("report")["handlers"][0] == {
        "handler": "sell", "open": 106, "running": 0, "failed": 0,
    }  # fmt: skip
    assert len(sell.cancel(m, reason="closed")) == 106
    assert sell.cancel(m) == []
    assert m.backlog()["ready"] == 1


def test_a_map_returns_its_failures_beside_its_results(shop):
    @shop.app.handler
    def half(task: mesh.BlockingTask, number: int) -> int:
        if number % 2:
            raise mesh.Fail(f"{number} is odd")
        return number // 2

    shop.serve(jobs=3)

    first, failed, last = half.map(shop.m, [4, 3, 2], return_exceptions=True)
    assert (first, failed.reason, last) == (2, "3 is odd", 1)
    with pytest.raises(mesh.TaskFailed):
        half.map(shop.m, [4, 3])
    assert half.map(shop.m, []) == []


def test_each_interruption_repeats_no_child_and_no_step():
    app = mesh.App("Shop")
    calls = []

    @mesh.step(name="pay {order.id}")
    async def pay(order: Order) -> datetime:
        calls.append(f"pay {order.id}")
        return order.at

    @app.handler
    async def ship(task: mesh.Task, item: str) -> str:
        calls.append(f"ship {item} for {task.tenant}")
        if item == "bad":
            raise mesh.Fail("lost")
        return item

    @app.handler
    async def sell(task: mesh.Task, orders: list[Order]) -> list[str]:
        if orders:
            await asyncio.gather(*map(pay, orders))
            await task.step("own name", pay, Order(3))
            await task.restart([])
        for later in await ship.submit_many(task, ["later"]):
            await ship.result(task.mesh, later)
        shipped = await ship.map(task, ["a", "bad"], return_exceptions=True)
        return [it.reason if isinstance(it, mesh.TaskFailed) else it for it in shipped]

    shipments = [f"ship {item} for acme" for item in ("a", "bad", "later")]
    count = 0
    for rehearsal in rehearsals(sell, input=[Order(1), Order(2)], tenant="acme", virtual=True):
        calls.clear()
        count += 1
        assert rehearsal.run() == ["a", "lost"], rehearsal
        assert sorted(calls) == ["pay 1", "pay 2", "pay 3", *shipments], rehearsal
    assert count >= 7


def test_a_restart_takes_the_handlers_type(shop):
    @shop.app.handler
    def count(task: mesh.BlockingTask, order: Order) -> Order:
        if order.id < 2:
            task.restart(Order(order.id + 1, order.at))
        return order

    shop.serve()

    assert count.run(shop.m, Order(0)) == Order(2)


def test_a_decorated_handler_keeps_its_types(shop):
    """As in dbos-transact-py 705, but with a wrapper that only returns the coroutine."""
    seen = []

    def logged(function):
        @functools.wraps(function)
        def wrapper(*args):
            seen.append(args[1])
            return function(*args)

        return wrapper

    @shop.app.handler
    @logged
    async def sell(task: mesh.Task, order: Order = Order(0)) -> int:  # noqa: B008
        return order.id

    shop.serve()

    assert (sell.run(shop.m, Order(4)), seen) == (4, [Order(4)])


def test_a_handlers_swarm_limits_it_on_all_machines():
    with open_shop("a", "b") as shop:
        running = []
        most = []

        @shop.app.handler(swarm="alone", agents_max=1)
        async def alone(task: mesh.Task, number: int) -> None:
            running.append(number)
            most.append(len(running))
            await asyncio.sleep(2)
            running.remove(number)

        shop.serve(jobs=3)
        alone.map(shop.m, range(4))

        assert most == [1] * 4
        assert shop.m.show(alone.path).fields["agents_max"] == 1


def test_a_handlers_swarm_takes_a_rate_before_its_first_task(shop):
    ask = shop.app.handler(name="ask", swarm="model")(lambda task: time.time())
    shop.m.set_rate(shop.app.swarm(shop.m, ask), "1/10s")
    shop.serve(jobs=2)

    first, second = sorted(ask.result(shop.m, it, 60) for it in ask.submit_many(shop.m, [None] * 2))
    assert second - first >= 9


def test_an_app_may_have_the_name_of_its_mesh(shop):
    app = mesh.App(shop.m.show("/").title)
    echo = app.handler(name="echo")(lambda task, text: task["path"])
    shop.serve(app=app)

    assert echo.run(shop.m, "a").startswith(f"{app.path}{app.path}/")
    assert shop.m.show(app.swarm(shop.m)).kind == "swarm"


def test_an_app_names_the_item_that_is_in_its_place(shop):
    shop.m.create("Shop", kind="project")

    with pytest.raises(mesh.Precondition, match="project"):
        shop.app.swarm(shop.m)


def test_a_schedule_gives_its_tasks_their_options_and_no_overlap(shop):
    seen = []
    plain = []

    @shop.app.handler(retries=7, timeout="5m")
    async def tick(task: mesh.Task, order: Order) -> None:
        seen.append((order, task.fields["max_retries"], task["priority"], task["handler"]))
        await asyncio.sleep(100)

    m = shop.m
    m.create("Plain", kind="swarm")
    options = {"timeout": 90, "retries": 0, "priority": "high", "set": {"region": "eu"}}
    m.schedule("*/2 * * * *", "Plain", key="k", under="/Plain", **options)
    with pytest.raises(mesh.UsageError, match="priority"):
        m.schedule("* * * * *", "Wrong", key="wrong", priority="soonish")
    assert tick.schedule(m, "@daily", Order(0)) == tick.schedule(
        m, "* * * * *", Order(1), priority="low"
    )
    shop.serve(jobs=4)
    shop.until(lambda: seen)
    shop.sleep(90)
    m.serve(lambda task: plain.append(task.fields), under="/Plain", until_empty=True)

    assert seen == [(Order(1), 7, 3, "tick")]
    assert {name: plain[0][name] for name in ("max_retries", "priority", "region")} == {
        "max_retries": 0, "priority": 1, "region": "eu",
    }  # fmt: skip
    assert "max_duration" in plain[0]


@pytest.mark.parametrize("tenants", [0, 40])
def test_a_broken_handler_pauses_alone_and_its_tasks_outlast_the_bug(shop, tenants):
    calls = Counter()
    is_broken = True

    @shop.app.handler
    async def broken(task: mesh.Task, number: int) -> int:
        calls["broken"] += 1
        if is_broken:
            raise KeyError("price")
        return number

    @shop.app.handler
    async def sound(task: mesh.Task) -> None: ...

    def tenant(number):
        return f"t{number}" if tenants else None

    if tenants:
        shop.with_tenants()
    tasks = [broken.submit(shop.m, number, tenant=tenant(number)) for number in range(40)]
    shop.serve(jobs=2)
    shop.sleep(60)
    began = time.time()
    sound.run(shop.m, None, tenant=tenant(1))

    assert time.time() - began < 1
    assert calls["broken"] < 15
    assert "broken in" in str(shop.m.ask("worker_list"))
    is_broken = False
    assert [broken.result(shop.m, task, 120) for task in tasks] == list(range(40))


def test_a_tasks_own_fields_may_have_the_names_of_the_new_keys(shop):
    m = shop.m
    names = (
        *("handler", "tenant", "tenants", "lock", "error", "worker_version", "on_failure"),
        *("majority", "majority_of", "hosts", "once", "emit", "stream", "patched"),
    )
    own = dict.fromkeys(names, "mine")
    sell = shop.app.handler(name="sell")(lambda task: {name: task.fields[name] for name in own})
    plain = m.create("Plain", under=m.create("Jobs", kind="swarm"), set=own)
    m.serve(lambda task: [task.fields["handler"], task.tenant], under="/Jobs", until_empty=True)
    shop.serve()

    assert m.result(plain) == ["mine", None]
    assert sell.run(m, None, set=own) == own
    assert m.list(handler="mine") == []


def test_only_the_children_of_a_map_have_an_index_in_their_titles(shop):
    pack = shop.app.handler(name="pack")(lambda task, number: number)

    @shop.app.handler
    def outer(task: mesh.BlockingTask) -> None:
        pack.run(task, 1)
        pack.run(task, None)
        pack.map(task, [2])

    shop.serve()
    outer.run(shop.m, None)
    pack.run(shop.m, 3)

    titles = {it.title for it in shop.m.list(handler="pack")}
    assert titles == {"pack 1", "pack", "pack 0: 2", "pack 3"}
