"""A handler's limits are counts, and its keys, locks and schedules do not follow their places."""

import asyncio
import time
from collections import Counter

import pytest

import mesh
from mesh.testing import Cluster
from tests.apps.shop import open_shop

pytestmark = [pytest.mark.full, pytest.mark.integration]


def test_a_handler_is_limited_in_its_app_and_in_each_tenant_on_all_machines():
    app = mesh.App("Search")
    running = Counter()
    most = Counter()

    @app.handler(agents_max=3, tenant_max=2)
    async def index(task: mesh.Task, number: int) -> None:
        for pool in ("all", task.tenant):
            running[pool] += 1
            most[pool] = max(most[pool], running[pool])
        await asyncio.sleep(6)
        running.subtract(["all", task.tenant])

    @app.handler
    async def chat(task: mesh.Task) -> None:
        pass

    with Cluster(["a", "b"], virtual=True, seed=1) as cluster, cluster.connect("a") as m:
        m.set_tenants(app.swarm(m), running=3)
        cluster.converge()
        cluster.start(["a", "b"], lambda m: app.serve(m, jobs=6))
        cluster.sleep("2s")
        tasks = index.submit_many(m, range(5), tenant="globex")
        cluster.sleep("1s")
        assert "of the handler index" in m.ask("why", node=tasks[-1])[0]["why"]
        m.result(chat.submit(m, None, tenant="globex"), 2)
        tasks += index.submit_many(m, range(4), tenant="hooli")
        for task in tasks:
            m.result(task, 60)
    assert (most["all"], most["globex"]) == (3, 2)
    assert most["hooli"] <= 2


def test_a_limited_handler_may_wait_for_its_own_kind():
    app = mesh.App("Crawl")

    @app.handler(agents_max=1)
    async def crawl(task: mesh.Task, depth: int) -> int:
        return 1 + sum(await crawl.map(task, [depth - 1] * 2)) if depth else 1

    with Cluster(["a"], virtual=True, seed=1) as cluster, cluster.connect("a") as m:
        cluster.start("a", lambda m: app.serve(m, jobs=4))
        assert m.result(crawl.submit(m, 2), 60) == 7
        assert m.list(kind="swarm")[0].title == "Crawl"
        assert len(m.list(kind="swarm")) == 1


def test_a_new_swarm_repeats_neither_a_schedule_nor_a_child():
    calls = []

    def version(**options):
        app = mesh.App("Shop")

        @app.handler(**options)
        def pay(task: mesh.BlockingTask, order: int) -> None:
            task.step("pay", calls.append, order)
            task.sleep("20s", name="clearing")

        @app.handler
        def sell(task: mesh.BlockingTask, order: int) -> None:
            pay.run(task, order)

        return app, pay, sell

    (old, old_pay, sell), (new, new_pay, _) = version(), version(swarm="Cards")
    with Cluster(["a"], virtual=True, seed=1) as cluster, cluster.connect("a") as m:
        assert old_pay.schedule(m, "@yearly", 1) == new_pay.schedule(m, "@yearly", 1)
        cluster.start("a", lambda m: old.serve(m, jobs=2))
        task = sell.submit(m, 7)
        cluster.sleep("5s")
        cluster.stop("a")
        cluster.start("a", lambda m: new.serve(m, jobs=2))
        m.result(task, 60)
    assert calls == [7]


def refund_of(**options):
    return mesh.App("Shop").handler(name="refund", **options)(lambda task, order: None)


def test_a_key_is_found_wherever_its_task_lies(shop):
    m = shop.m
    plain = refund_of()
    folder = m.create("Returns", kind="folder", under=plain.app.swarm(m))
    first = plain.submit(m, 1, key="A-17", under=folder)
    m.archive(folder)

    for options in ({}, {"agents_max": 2}, {"swarm": "Cards"}):
        assert refund_of(**options).submit(m, 1, key="A-17") == first
    with pytest.raises(mesh.Conflict):
        plain.submit(m, 2, key="A-17")


def test_each_tenant_has_its_own_keys(shop):
    shop.with_tenants()
    refund = refund_of(agents_max=2)

    tasks = [refund.submit(shop.m, 1, key="A-17", tenant=it) for it in (None, "acme", "hooli")]
    assert len({*tasks, refund.submit(shop.m, 1, key="A-17")}) == 3


def test_a_handler_keeps_the_swarm_that_the_last_release_has_made_for_its_limit(shop):
    m = shop.m
    refund = refund_of(agents_max=2)
    with pytest.raises(mesh.UsageError, match="no swarm of its own"):
        refund.app.swarm(m, refund)
    swarm = m.ask("app_open", name="Shop", swarm="refund", agents_max=1)

    refund = refund_of(agents_max=2)
    shop.serve(app=refund.app)
    assert refund.app.swarm(m, refund) == swarm["path"]
    assert m.show(refund.submit(m, 1))["parent"] == swarm["id"]
    assert m.show(swarm["id"]).fields["agents_max"] == 2


def test_the_latest_start_decides_the_limit():
    starts = []

    def version(**options):
        app = mesh.App("Shop")

        @app.handler(**options)
        async def work(task: mesh.Task) -> None:
            starts.append(time.time())
            await asyncio.sleep(10)

        return work

    with open_shop() as shop:
        shop.serve(app=version(agents_max=1).app, jobs=2)
        work = version()
        work.submit_many(shop.m, [None] * 2)
        shop.sleep(3)
        assert len(starts) == 1
        shop.serve(app=work.app)
        assert len(starts) == 2


def test_one_name_is_one_lock_in_all_swarms_of_an_app(shop):
    document = []

    async def change(task: mesh.Task, what: str) -> None:
        read = list(document)
        await asyncio.sleep(3)
        document[:] = [*read, what]

    options = {"a": {"agents_max": 4}, "b": {"swarm": "Model"}, "c": {}}
    handlers = [shop.app.handler(name=name, **more)(change) for name, more in options.items()]
    shop.serve(jobs=4)
    for task in [it.submit(shop.m, it.name, lock="doc") for it in handlers]:
        shop.m.result(task, 60)
    assert document == ["a", "b", "c"]


@pytest.mark.parametrize("is_plain_first", [True, False])
def test_a_plain_task_shares_its_lock_with_a_declared_sibling(shop, is_plain_first):
    work = shop.app.handler(name="work", swarm="Model")(lambda task: None)
    work.submit(shop.m, None)
    makers = [
        lambda: shop.m.create("By hand", under=work.path, lock="doc").id,
        lambda: work.submit(shop.m, None, lock="doc"),
    ]
    first, second = (make() for make in (makers if is_plain_first else makers[::-1]))
    assert [shop.m.show(it).stage for it in (first, second)] == ["ready", "waiting"]
    shop.m.cancel(first)
    assert shop.m.show(second).stage == "ready"


def test_a_cancelled_swarm_keeps_no_lock_from_the_rest_of_its_app(shop):
    slow = shop.app.handler(name="slow", swarm="Model")(lambda task: None)
    fast = shop.app.handler(name="fast")(lambda task: "done")
    slow.submit(shop.m, None, lock="doc")
    task = fast.submit(shop.m, None, lock="doc")
    shop.m.cancel(slow.path)
    shop.serve()
    assert fast.result(shop.m, task, 30) == "done"


def test_the_tasks_ahead_in_a_line_are_as_urgent_as_those_behind_them(shop):
    begun = []
    work = shop.app.handler(name="work")(lambda task, name: begun.append(name))
    m = shop.m
    work.submit_many(m, ["normal"] * 2)
    for lock in ("doc", "other"):
        work.submit_many(m, [f"low {lock}"] * 2, lock=lock, priority="low")
    work.submit(m, "urgent", lock="doc", priority=0)
    m.cancel(work.submit(m, "cancelled", lock="other", priority=0))
    shop.serve()
    shop.until(lambda: len(begun) == 7)
    assert begun == [*["low doc"] * 2, "urgent", *["normal"] * 2, *["low other"] * 2]
