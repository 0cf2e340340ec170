"""
A run starts only if it and the running ones can finish within their hard budgets.

Another tool has kept the reserves of cancelled requests (litellm 30522), reserved nothing without
an estimate (35524), and filled a budget with worst cases (38647).
"""

import asyncio
import time
from datetime import datetime

import pytest

import mesh
from mesh.features.tasks.claiming import reserves
from mesh.worknode.items.task_families import charged_items
from mesh.worknode.syntax.text import id_bytes
from tests.apps.shop import open_shop

pytestmark = [pytest.mark.full, pytest.mark.integration]


class Desk:
    """Tasks that make four requests of a second each. Their input is their cost in dollars."""

    def __init__(self, shop, name="answer", **budget):
        self.m = shop.m
        self.paid = []
        self.done = []
        self.answer = shop.app.handler(name=name)(self._answer)
        self.swarm = shop.app.swarm(shop.m)
        if budget:
            shop.m.set_budget(self.swarm, **budget)

    async def _answer(self, task: mesh.Task, usd: float) -> None:
        for _ in range(4):
            self.paid.append(usd / 4)
            await asyncio.sleep(1)
            await task.spend(cost=usd / 4)
        self.done.append(usd)

    def order(self, *costs, **options):
        return [self.answer.submit(self.m, usd, **options) for usd in costs]

    @property
    def wasted(self):
        return round(sum(self.paid) - sum(self.done), 6)


def alerts(shop):
    return {it["code"]: it["message"] for it in shop.m.ask("causes") if it["is_alert"]}


@pytest.mark.parametrize(("nodes", "jobs"), [("a", 8), ("a", 100), ("abc", 8)])
def test_each_period_buys_finished_tasks(nodes, jobs):
    with open_shop(*nodes) as shop:
        desk = Desk(shop, cost=1, per="20s")
        desk.order(*[0.2] * 14)
        shop.serve(jobs=jobs)
        shop.sleep(15)
        assert (len(desk.done), desk.wasted) == (5, 0)
        shop.until(lambda: len(desk.done) == 14)
        assert desk.wasted == 0


def test_a_batch_far_below_its_budget_starts_on_all_jobs(shop):
    desk = Desk(shop, cost=100)
    desk.order(*[0.001] * 30)
    shop.serve(jobs=30)
    shop.sleep(4)
    assert len(desk.done) == 30


def test_an_unknown_handler_starts_slowly_and_a_restart_forgets_nothing(shop):
    desk = Desk(shop, cost=1)
    first = desk.order(*[0.001] * 6)
    shop.serve(jobs=12)
    assert [shop.stage(it) for it in first].count("running") == 4
    wait = shop.m.show(first[-1])["wait"]
    assert (wait["code"], wait["needs_person"], alerts(shop)) == ("room", False, {})
    shop.until(lambda: len(desk.done) == 6)
    shop.cluster.kill("a")
    shop.cluster.restart("a")
    with shop.cluster.connect("a") as desk.m:
        desk.order(*[0.001] * 12)
        shop.sleep(7)
    assert len(desk.done) == 18


def test_a_wait_for_room_is_explained_raises_an_alert_and_is_leapt_over(shop):
    desk = Desk(shop, cost=1, per="day")
    *_, last = desk.order(0.37, 0.37, 0.37)
    began_s = time.time()
    shop.serve()
    shop.sleep(20)
    assert (len(desk.done), desk.wasted) == (2, 0)
    message = shop.m.show(last)["wait"]["message"]
    assert message.endswith("26 %, and a run is expected to need 37 %")
    assert alerts(shop) == {"budget": message}
    assert "too little is left" in str(shop.m.ask("why", node=last))
    resumes_at = shop.m.ask("budget_show", node=desk.swarm)[0]["resumes_at"]
    assert 0 < datetime.fromisoformat(resumes_at).timestamp() - began_s - 86_400 < 10
    shop.sleep("25h", leap=True)
    assert (len(desk.done), desk.wasted, alerts(shop)) == (3, 0, {})


def test_a_tenant_without_room_rests_and_needs_no_operator(shop):
    shop.with_tenants()
    desk = Desk(shop, cost=1, each_tenant=True)
    shop.serve()
    *_, last = desk.order(0.37, 0.37, 0.37, tenant="acme")
    shop.sleep(15)
    wait = shop.m.show(last)["wait"]
    assert (wait["code"], wait["needs_person"], alerts(shop)) == ("tenant_budget", False, {})
    assert shop.m.ask("tenant_show", under=desk.swarm, name="acme")["wait"]["code"] == "budget"
    assert shop.m.ask("backlog", under=desk.swarm)["ready"] == 0
    desk.order(0.37, tenant="globex")
    shop.until(lambda: len(desk.done) == 3, 6)
    shop.m.set_budget(desk.swarm, cost=2, each_tenant=True)
    shop.until(lambda: len(desk.done) == 4, 6)


def test_cheap_tasks_do_not_keep_the_room_from_an_urgent_one(shop):
    expensive = Desk(shop, "expensive", cost=100, per="1h")
    cheap = Desk(shop, "cheap")
    expensive.order(20)
    cheap.order(8, 8, 8, 8)
    shop.serve(jobs=100)
    shop.until(lambda: expensive.done and len(cheap.done) == 4)
    # Each of these reserves $8 of the $48 that are left, and frees nearly all of that at its end.
    for _ in range(6):
        cheap.order(0.01)
        shop.sleep(0.5)
    queued = cheap.order(*[0.01] * 4)
    urgent = expensive.answer.submit(shop.m, 20, priority=0)
    shop.until(lambda: shop.stage(urgent) == "running", 4)
    assert [shop.stage(it) for it in queued].count("ready") >= 3


def test_without_a_period_one_expensive_run_does_not_strand_the_rest(shop):
    desk = Desk(shop, cost=1, per="total")
    desk.order(0.1, 0.1, 0.3, 0.1, 0.1, 0.1, 0.1)
    shop.serve()
    shop.until(lambda: len(desk.done) == 7, 40)


def test_a_loop_with_until_empty_waits_for_reserves_but_not_for_the_next_period(shop):
    desk = Desk(shop, "other", cost=1)
    ours = Desk(shop, "ours")
    desk.order(*[0.01] * 4)
    shop.serve(desk.answer, jobs=4)
    ours.order(0.4, 0.4, 0.4)
    shop.app.serve(shop.m, ours.answer, until_empty=True)
    assert (len(ours.done), ours.wasted) == (2, 0)


def test_a_person_may_claim_a_task_that_lacks_room(shop):
    desk = Desk(shop, cost=1)
    *_, last = desk.order(0.37, 0.37, 0.37)
    shop.app.serve(shop.m, until_empty=True)
    assert shop.m.ask("claim", node=last)["stage"] == "running"


def test_a_parent_neither_times_out_nor_pays_again_while_its_children_lack_room(shop):
    desk = Desk(shop, cost=1, per="60s")
    plans = []

    @shop.app.handler(timeout=30, retries=0)
    async def parent(task: mesh.Task) -> None:
        plans.append(1)
        await task.spend(cost=0.01)
        await desk.answer.map(task, [0.31, 0.32, 0.33, 0.34, 0.35, 0.36, 0.37])

    task = parent.submit(shop.m, None)
    shop.serve()
    shop.sleep(50)
    assert (shop.stage(task), shop.m.show(task)["wait"]["code"]) == ("ready", "budget")
    shop.until(lambda: shop.stage(task) == "done", 200)
    assert (len(plans), desk.wasted) == (2, 0)


def test_a_run_that_waits_for_another_task_gives_its_reserve_up(shop, monkeypatch):
    monkeypatch.setattr(reserves, "QUIET_MS", 20_000)
    desk = Desk(shop, cost=1)

    @shop.app.handler
    async def waiter(task: mesh.Task) -> None:
        await task.mesh.result(await desk.answer.submit(task.mesh, 0.01))

    waiter.submit_many(shop.m, [None] * 4)
    shop.serve(jobs=8)
    shop.until(lambda: len(desk.done) == 4, 40)


@pytest.mark.parametrize("end", ["cancel", "timeout", "deploy", "kill"])
def test_no_reserve_outlasts_its_run(shop, end):
    desk = Desk(shop, cost=1)

    @shop.app.handler(timeout=5 if end == "timeout" else None, retries=0)
    async def hang(task: mesh.Task) -> None:
        await asyncio.sleep(1_000 if task.attempt == 1 else 0)

    hanging = hang.submit_many(shop.m, [None] * 4)
    desk.order(0.1)
    shop.serve(jobs=8, grace=0)
    assert not desk.paid
    if end == "cancel":
        for task in hanging:
            shop.m.cancel(task)
    elif end == "deploy":
        shop.cluster.stop("a")
        shop.serve(jobs=8)
    elif end == "kill":
        shop.cluster.kill("a")
        shop.cluster.restart("a")
    shop.until(lambda: desk.done, 20)


def test_a_limit_on_tokens_needs_room_too(shop):
    @shop.app.handler
    async def answer(task: mesh.Task) -> None:
        for _ in range(3):
            requests.append(task.id)
            await asyncio.sleep(1)
            await task.spend(cost=0.001, output_tokens=600)

    requests = []
    shop.m.set_budget(shop.app.swarm(shop.m), cost=100, tokens=10_000)
    tasks = answer.submit_many(shop.m, [None] * 8)
    shop.serve(jobs=8)
    shop.sleep(12)
    assert ([shop.stage(it) for it in tasks].count("done"), len(requests)) == (5, 15)


def test_the_claims_of_people_and_commands_reserve_nothing(shop):
    project = shop.m.create("Code", kind="project")
    shop.m.set_budget(project, cost=1)
    *claimed, last = [shop.m.create("Fix", under=project) for _ in range(7)]
    for task in claimed:
        shop.m.ask("claim", node=task)
    assert shop.m.show(last)["wait"] is None


def test_the_claims_below_each_budget_equal_a_fresh_count(shop, monkeypatch):
    below = reserves._Charged.below
    sizes = set()

    def checked(charged, node, subtree):
        tasks = {*node.tasks.claims.tasks(None), *node.tasks.promised, *node.tasks.claiming}
        fresh = {it for it in tasks if subtree in charged_items(node.replica.store, it)}
        sizes.add((len(fresh), below(charged, node, subtree) == fresh, subtree))
        return fresh

    monkeypatch.setattr(reserves._Charged, "below", checked)
    desk = Desk(shop, cost=1)
    desk.order(*[0.1] * 9)
    shop.serve(jobs=8)
    shop.until(lambda: len(desk.done) == 9)
    assert {it[1:] for it in sizes} == {(True, id_bytes(shop.m.show(desk.swarm).id))}
    assert len(sizes) > 4
