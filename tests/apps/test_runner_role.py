"""The role `runner` does all that a run needs, and nothing else; see also `tests/attack`."""

import asyncio
from contextlib import contextmanager, suppress
from datetime import timedelta

import pytest

import mesh
from mesh.node.invitations import issue_ticket, member_addresses
from mesh.replica.authority.reusable import reusable_tickets
from tests.apps.shop import open_shop

pytestmark = [pytest.mark.full, pytest.mark.integration]
PROJECT = "/Shop/Client"


@contextmanager
def with_runner():
    with open_shop("a") as shop:
        shop.m.create("Client", kind="swarm", under=shop.app.swarm(shop.m))
        shop.cluster.invite("rent", under=PROJECT, role="runner")
        yield shop


def answer(shop, task, text):
    shop.until(lambda: shop.stage(task) == "needs_answer")
    [question] = shop.m.ask("questions")
    shop.m.ask("answer", node=task, text=text, question=question["id"])


def test_it_stores_steps_files_costs_results_and_children():
    events = []

    @mesh.step(once=True, name="pay {order}")
    async def pay(order: int) -> None:
        events.append("pay")

    with with_runner() as shop:

        @shop.app.handler
        async def piece(task: mesh.Task, seconds: int) -> int:
            await task.sleep(seconds)
            await task.spend(cost=1)
            events.append(seconds)
            return seconds

        @shop.app.handler
        async def article(task: mesh.Task, part: int) -> str:
            if part == 0:
                await task.restart(1)
            await task.step("draft", str, "x" * 100_000)
            await pay(7)
            await task.progress(50, "half")
            await task.mesh.attach(task, data=b"hello", name="draft.txt")
            await task.sleep(70)
            await piece.map(task, [1, 2], set={"priority": 3})
            await piece.submit(task, 3)
            with suppress(TimeoutError):
                await asyncio.wait_for(piece.run(task, 500), 3)
            name = await task.ask("Who?")
            assert await task.confirm("Sure?")
            return name + await task.receive() * 50_000

        shop.m.set_budget(PROJECT, cost=100)
        task = article.submit(shop.m, 0, under=PROJECT, lock="page")
        shop.serve(nodes=["rent"], jobs=3)
        shop.sleep(70)
        answer(shop, task, "Ann")
        answer(shop, task, "yes")
        shop.m.send(task, "!")

        assert shop.m.result(task, 60) == "Ann" + "!" * 50_000
        assert sorted(events, key=str) == [1, 2, 3, "pay"]
        assert shop.m.show(PROJECT)["budgets"][0]["used"]["cost_usd"] == 3
        stages = sorted(it.stage for it in shop.m.list(handler="piece"))
        assert stages == ["cancelled", "done", "done", "done"]
        [part] = shop.m.list(under=task, kind="subtask")
        assert "draft.txt" in [it["name"] for it in shop.m.ask("file_list", node=part["id"])]


def test_its_tasks_fail_time_out_and_pass_gates_as_others_do():
    with with_runner() as shop:

        @shop.app.handler(retries=1, timeout=5)
        async def work(task: mesh.Task, how: str) -> str:
            match how:
                case "raises":
                    raise ValueError(how)
                case "gives up":
                    raise mesh.Fail(how)
                case "hangs":
                    await asyncio.sleep(1_000)
                case "asks":
                    return str(await task.confirm("Anybody?", timeout=20))
            return how

        gated = shop.m.create("Gated", kind="swarm", under=PROJECT)
        shop.m.ask("gate_add", name="editor", on=gated, human=True)
        reviewed = work.submit(shop.m, "works", under=gated)
        failing = [work.submit(shop.m, it, under=PROJECT) for it in ("raises", "gives up", "hangs")]
        asking = work.submit(shop.m, "asks", under=PROJECT)
        shop.serve(nodes=["rent"], jobs=5)

        assert shop.m.result(asking, 300) == "False"
        for task in failing:
            shop.failure_of(task)
        assert [len(shop.m.show(it)["attempts"]) for it in failing] == [2, 1, 2]
        assert shop.stage(reviewed) == "review"


def test_its_node_refuses_all_else():
    with with_runner() as shop, shop.cluster.connect("rent") as rent:
        task, paused, asked = (shop.m.create(it, under=PROJECT) for it in "ABC")
        shop.m.ask("pause", node=paused)
        shop.m.ask("ask", node=asked, text="Which?")
        shop.cluster.converge()
        before = shop.m.ask("status")["state_hash"]
        for operation, arguments in [
            ("update", {"node": task, "set": [["title", "Mine"]]}),
            ("update", {"node": task, "set": [["not_before", "1d"]]}),
            ("update", {"node": PROJECT, "set": [["status", "paused"]]}),
            ("cancel", {"node": task}),
            ("move", {"node": task, "under": paused}),
            ("resume", {"node": paused}),
            ("pause", {"node": task}),
            ("answer", {"node": asked, "text": "This"}),
            ("reopen", {"node": asked}),
            ("invite", {"under": PROJECT}),
        ]:
            with pytest.raises(mesh.Denied):
                rent.ask(operation, **arguments)
        shop.cluster.converge()
        assert shop.m.ask("status")["state_hash"] == before


def test_a_reusable_ticket_and_an_added_grant_keep_the_limit(shop):
    async def exchange(node):
        ledger, now_ms = node.replica.entry_store.ledger, node.now().wall_ms
        [record] = reusable_tickets(ledger)
        assert not record.refusal(ledger, now_ms)
        return await issue_ticket(node, record.exchanged(now_ms, 60_000), member_addresses(node))

    shop.m.invite(role="runner", reusable=True)
    ticket = shop.cluster._thread("a").call(exchange)
    shop.cluster._regions["fleet"] = ""
    shop.cluster._join("fleet", ticket)
    shop.cluster.invite("viewer", role="observer")
    shop.m.ask("grant", who="viewer", role="runner")
    task = shop.m.create("Task")
    shop.cluster.converge()
    for name in ("fleet", "viewer"):
        with shop.cluster.connect(name) as m:
            m.ask("claim", node=task)
            with pytest.raises(mesh.Denied, match="runner"):
                m.update(task, set={"title": "Mine"})
            m.ask("release", node=task)
        shop.cluster.converge()


def test_a_role_of_that_name_is_the_users_own(shop):
    with pytest.raises(mesh.UsageError, match="built-in"):
        shop.m.ask("role", name="runner", about="Ours")
    shop.m.ask("role", name="runner", allow="read,write")
    task = shop.m.create("Task")
    shop.cluster.invite("rent", role="runner")
    with shop.cluster.connect("rent") as rent:
        assert rent.update(task, set={"title": "Mine"})["title"] == "Mine"


@pytest.mark.parametrize("lasts", ["10m", 600, timedelta(minutes=10)], ids=repr)
def test_a_membership_can_have_an_end(shop, lasts):
    shop.cluster._regions["rent"] = ""
    shop.cluster._join("rent", shop.m.invite(lasts=lasts))
    shop.cluster.converge()
    with shop.cluster.connect("rent") as rent:
        shop.sleep("9m")
        rent.create("In time")
        assert rent.ask("invite")["member_until"]
        shop.sleep("2m")
        with pytest.raises(mesh.Denied):
            rent.create("Too late")
    assert [it["title"] for it in shop.m.list(kind="task")] == ["In time"]


def test_a_handler_cannot_invite(shop):
    @shop.app.handler
    async def grow(task: mesh.Task) -> str:
        try:
            return await task.mesh.invite()
        except mesh.Denied:
            return "denied"

    shop.serve()
    assert grow.run(shop.m, None) == "denied"
