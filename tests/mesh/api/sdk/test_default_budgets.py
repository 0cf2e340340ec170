"""A budget without further options stops a program, keeps what it paid for, and starves nothing."""

import asyncio
import itertools
import time

import pytest

from mesh.features.tasks.claiming.hard_budgets import RECENT_MS
from mesh.testing import Cluster
from tests.mesh.api.sdk.serving import fill, stages

pytestmark = pytest.mark.integration

DAY_S = 86_400


def test_a_budget_stops_a_loop_whose_calls_have_only_estimates(m, jobs):
    def handler(task):
        for _ in range(60):
            calls.append(1)
            task.spend(output_tokens=10_000)  # $0.30 at the price of an unknown model

    m.set_budget(jobs, cost=1)
    calls, tasks = [], fill(m, jobs, 2)
    m.serve(handler, under=jobs, until_empty=True)
    assert (len(calls), stages(m, tasks)) == (4, ["ready", "ready"])


@pytest.mark.parametrize("is_async", [False, True])
def test_the_only_call_of_a_run_is_paid_for_once(m, jobs, is_async):
    def plain(task):
        bill.append(task.title)
        task.spend(cost=0.25)
        return "a summary"

    async def awaiting(task):
        bill.append(task.title)
        await task.spend(cost=0.25)
        return "a summary"

    bill, tasks = [], fill(m, jobs, 12)
    m.set_budget(jobs, cost=0.25)
    m.serve(awaiting if is_async else plain, under=jobs, jobs=4, until_empty=True)
    assert 1 <= stages(m, tasks).count("done") == len(bill) <= 4
    m.set_budget(jobs, cost=100)
    m.serve(awaiting if is_async else plain, under=jobs, jobs=4, until_empty=True)
    assert (len(bill), set(stages(m, tasks))) == (12, {"done"})


@pytest.mark.full
def test_a_task_that_spends_a_fifth_of_a_daily_budget_each_day_goes_on_for_a_month():
    def pay(task):
        paid_s.append(time.time())
        task.spend(cost=2)

    def handler(task):
        for day in range(30):
            task.step(f"digest {day}", pay, task)
            task.sleep("1d", name=f"night {day}")

    paid_s = []
    with Cluster(["a"], virtual=True) as cluster, cluster.connect("a") as m:
        swarm = m.create("Digests", kind="swarm")
        m.set_budget(swarm, cost=10)
        task = m.create("Daily", under=swarm)
        cluster.start("a", lambda m: m.serve(handler, under=swarm))
        cluster.sleep(30.1 * DAY_S, leap=True)
        assert m.show(task).stage == "done"
    assert len(paid_s) == 30
    assert max(later - earlier for earlier, later in itertools.pairwise(paid_s)) < DAY_S + 600


@pytest.mark.full
def test_a_costly_task_makes_way_but_goes_on_in_a_service_that_never_idles():
    async def pay(task, cost):
        paid_s.append(time.time())
        await task.spend(cost=cost)
        await asyncio.sleep(4)

    async def handler(task):
        if task.title == "cheap":
            await asyncio.sleep(120)
            return
        for number, cost in enumerate((30, 1, 1, 1, 1)):
            await task.step(f"call {number}", pay, task, cost)

    paid_s = []
    with Cluster(["a"], virtual=True) as cluster, cluster.connect("a") as m:
        swarm = m.create("Service", kind="swarm")
        m.set_budget(swarm, cost=100, per="total")
        costly = m.create("costly", under=swarm, priority=0)
        cheap = [m.create("cheap", under=swarm) for _ in range(9)]
        cluster.start("a", lambda m: m.serve(handler, under=swarm))
        cluster.sleep(RECENT_MS / 1_000 + 200)
        assert m.show(costly).stage == "done"
        assert "ready" in stages(m, cheap)
    assert len(paid_s) == 5
    assert paid_s[-1] - paid_s[0] > RECENT_MS / 1_000
