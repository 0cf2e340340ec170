import asyncio
import time
from collections import Counter, defaultdict

import pytest

from tests.tenants.service import NODES, peak, service


@pytest.mark.full
def test_quiet_tenants_pass_a_flood_that_is_a_day_old():
    starts = []

    async def handler(task):
        starts.append(task.input[0])
        await asyncio.sleep(1)

    with service() as app:
        app.add("flood", 30)
        app.sleep("25h", leap=True)
        for name in ("q1", "q2", "q3"):
            app.add(name, 3)
        app.add("idle", priority=4)
        app.serve(handler, jobs=2)
        app.until(lambda: len(starts) == 40, 60)
    assert [sorted(starts[at : at + 4]) for at in (0, 4, 8)] == [["flood", "q1", "q2", "q3"]] * 3
    assert starts[-1] == "idle"


@pytest.mark.slow
def test_a_task_that_no_worker_takes_costs_its_tenant_no_turn():
    starts = []

    async def handler(task):
        starts.append(task.input[0])

    with service() as app:
        app.m.update("/App", set={"respect_assignees": True})
        app.add("quiet", set={"assignees": "ben"})
        app.add("flood", 12)
        app.add("quiet", 2)
        app.serve(handler, jobs=1)
        app.until(lambda: len(starts) == 14, 30)
    assert starts[:5].count("quiet") == 2


@pytest.mark.slow
def test_three_nodes_make_each_tenant_once_and_keep_its_limit():
    spans = defaultdict(list)

    async def handler(task):
        began = time.time()
        await asyncio.sleep(1 + task.input[1] % 3)
        spans[task.input[0]].append((began, time.time()))

    with service(NODES, running=2) as app:
        app.cluster.link(NODES, NODES, delay="40ms")
        app.serve(handler, jobs=5)
        for node in NODES:
            with app.cluster.connect(node) as other:
                for name in "xy" * 3:
                    other.create("Job", under="/App", tenant=name, input=[name, 1])
        app.add("big")
        app.m.update("/App/big", set={"agents_max": 4})
        app.add("big", 15)
        app.until(lambda: sum(map(len, spans.values())) == 34, 100)
        assert len(app.m.list(under="/App", kind="swarm")) == 3
    assert {name: peak(it) for name, it in spans.items()} == {"big": 4, "x": 2, "y": 2}


@pytest.mark.slow
def test_a_limit_of_one_keeps_the_order_on_two_nodes_and_is_no_lock():
    seen = []

    async def handler(task):
        seen.append(task.input)
        await asyncio.sleep(0.2)
        if task.input == 0:
            await task.sleep(60)

    with service(NODES[:2], has_tenants=False, agents_max=1) as app:
        app.serve(handler, jobs=2, replay=True)
        app.m.ask("pause", node="/App")
        for number in range(12):
            app.m.create("Edit", under="/App", input=number)
        app.sleep(15)
        app.m.ask("resume", node="/App")
        app.until(lambda: len(seen) == 12, 40)
    assert seen == list(range(12))


@pytest.mark.full
def test_each_tenant_has_the_budget_of_its_swarm_unless_it_has_its_own():
    spent = Counter()

    async def handler(task):
        for _ in range(40 if task.input[0] == "endless" else 1):
            spent[task.input[0]] += 0.25
            await task.spend(0.25)
            await asyncio.sleep(1)

    with service(running=1) as app:
        app.m.set_budget("/App", cost=1, per="1h", hard=True, each_tenant=True)
        for name, count in (("big", 9), ("small", 3), ("endless", 1), ("gold", 12)):
            app.add(name, count)
        app.m.set_budget("/App/gold", cost=2)
        app.serve(handler, jobs=3)
        app.sleep(30)
        assert spent == {"big": 1, "small": 0.75, "endless": 1, "gold": 2}
        assert app.m.tenant("/App", "big")["wait"]["code"] == "budget"
        assert app.m.tenant("/App", "small")["wait"] is None
        assert app.m.tenant("/App", "gold")["budgets"][0]["hard"]

        app.m.set_budget("/App/big", cost=1.5)
        app.until(lambda: spent["big"] == 1.5, 4)
        # One task may use the limit of many periods, as a conversation does.
        app.sleep("62m", leap=True)
        app.until(lambda: spent["endless"] == 2, 60)
        app.m.set_budget("/App", cost=3, each_tenant=True)
        app.until(lambda: spent["endless"] == 4, 15)


@pytest.mark.full
def test_the_limit_per_task_applies_in_a_tenant():
    spent = []

    async def handler(task):
        while True:
            spent.append(0.25)
            await task.spend(0.25)
            await asyncio.sleep(1)

    with service() as app:
        app.m.set_budget("/App", cost=5, hard=True, per_task=1, each_tenant=True)
        [task] = app.add("acme")
        app.serve(handler, jobs=1)
        app.sleep(20)
        assert sum(spent) == 1
        assert app.m.show(task)["wait"]["code"] == "whole_budget"


@pytest.mark.slow
def test_each_tenant_has_the_rate_of_its_swarm_on_all_nodes():
    starts = defaultdict(list)

    async def handler(task):
        starts[task.input[0]].append(time.time())

    with service(NODES) as app:
        app.m.set_rate("/App", "3/10s", each_tenant=True)
        for name in "xyz":
            app.add(name, 9)
        app.m.set_rate("/App/z", "5/10s")
        app.serve(handler, jobs=4)
        app.until(lambda: sum(map(len, starts.values())) == 27, 30)
    peaks = {name: peak([(at, at + 9.5) for at in times]) for name, times in starts.items()}
    assert peaks == {"x": 3, "y": 3, "z": 5}


@pytest.mark.full
def test_a_paused_tenant_goes_on_as_soon_as_it_is_resumed():
    starts = []

    async def handler(task):
        starts.append(task.input[0])

    with service() as app:
        app.add("acme")
        app.m.ask("pause", node="/App/acme")
        app.add("globex")
        app.serve(handler, jobs=1)
        app.sleep(5)
        assert starts == ["globex"]
        app.m.ask("resume", node="/App/acme")
        app.until(lambda: starts == ["globex", "acme"], 2)
