"""The majority holds for tenants, locks, budgets, restarts, schedules, apps, maps and lingering."""

import time

import pytest

import mesh
from tests.majority.service import SWARM, jobs, service

pytestmark = pytest.mark.full


def test_a_tenants_limit_rate_and_budget_count_once_in_a_split():
    with service() as app:
        m = app.on("a")
        m.set_tenants(SWARM, running=1)
        m.set_budget(SWARM, runs=3, hard=True, each_tenant=True)
        m.set_rate(SWARM, "1/4s", each_tenant=True)
        app.serve("abc", app.one_step(1))
        app.cut("c")
        app.sleep(6)
        for node in "ac":
            app.add(node, *jobs(node, 4), tenant="acme")
        app.sleep(16)
        app.cluster.heal()
        app.sleep(10)
        assert [what[0] for what in app.began()] == ["a"] * 3
        assert app.calls[2].began_s - app.calls[0].began_s > 7.5


def test_a_claim_that_the_minority_has_given_back_takes_no_lock():
    with service() as app:

        def handler(task, node):
            app.step(task, node, f"{task.title} opens", 1)
            task.sleep("20s")
            app.step(task, node, f"{task.title} closes", 1)

        app.serve("ac", handler)
        app.cut("c")
        app.add("c", "c", lock="doc")
        app.sleep(1)
        app.add("a", "a", lock="doc")
        app.sleep(10)
        app.cluster.heal()
        app.until(lambda: len(app.calls) == 3, 40)
        assert app.began() == ["a opens", "a closes", "c opens"]


def test_the_majority_may_spend_all_of_a_hard_budget_and_the_minority_nothing():
    with service() as app:

        def handler(task, node):
            app.step(task, node, task.title, 0.5)
            task.spend(cost=1, last=True)

        app.on("a").set_budget(SWARM, cost=6, hard=True)
        app.serve("abc", handler, jobs=1)
        app.sleep(5)
        app.cluster.partition("c")
        app.sleep(8)
        app.add("a", *jobs("a", 10))
        other, *_ = app.add("c", *jobs("c", 3))
        with pytest.raises(mesh.BackPressure, match="lacks the majority"):
            app.on("c").claim(other)
        app.sleep(10)
        app.cluster.heal()
        app.sleep(8)
        assert not app.began(on="c")
        assert 6 <= len(app.calls) <= 7


def test_a_budget_above_two_majorities_keeps_its_shares():
    with service() as app:
        m = app.on("a")
        m.set_majority(m.create("Local", kind="swarm", under=SWARM), ["c"])
        m.set_budget(SWARM, runs=8, hard=True)
        app.serve("ac", app.one_step(0.5), jobs=1)
        app.sleep(10)
        app.cluster.partition("c")
        app.sleep(8)
        app.add("a", *jobs("a", 8))
        app.add("c", *jobs("c", 8), under=f"{SWARM}/Local")
        app.sleep(15)
        assert app.began(on="a")
        assert app.began(on="c")
        assert len(app.calls) <= 8


def test_a_dead_host_has_no_share_of_exclusive_tasks():
    with service(exclusive="always") as app:
        m = app.on("a")
        m.ask("voters_add", who="a", others=["b", "c"])
        app.serve("abc", lambda task, node: app.work(task.title, node, 0.1), jobs=4)
        app.add("a", *jobs("job", 9), set={"not_before": "8s"})
        app.sleep(1)
        app.cluster.kill("c")
        app.until(lambda: len(app.calls) == 9, 30)


@pytest.mark.parametrize("linger", ["30s", None])
def test_a_conversation_that_restarts_answers_each_message_of_both_sides_once(linger):
    with service() as app:

        def handler(task, node):
            for _ in range(2):
                app.step(task, node, task.receive(name="turn"), 0.5)
            task.restart(None)

        app.serve("abc", handler, **({"linger": linger} if linger else {}))
        (chat,) = app.add("a", "chat")
        app.on("a").send(chat, "before")
        lost = app.first_call().node
        app.sleep(2)
        app.cut(lost)
        near = app.other(lost)
        for node in (lost, near):
            app.on(node).send(chat, f"from {node}")
            app.on(node).send(chat, "from both", key="both")
        app.until(lambda: len(app.calls) == 3, 35)
        assert app.began(on=lost) == ["before"]
        app.cluster.heal()
        app.until(lambda: len(app.calls) == 4, 20)
        app.sleep(5)
        assert sorted(app.began()) == sorted(
            ["before", "from both", f"from {lost}", f"from {near}"]
        )


def test_a_schedule_runs_once_a_minute_on_the_majority():
    with service(beat_s=15) as app:
        app.serve("abc", lambda task, node: app.step(task, node, task.id, 1))
        app.sleep((5 - time.time()) % 60)
        app.on("a").schedule("* * * * *", "tick", under=SWARM, key="tick")
        app.sleep(45)
        app.cut("c")
        app.sleep(120)
        assert (len(app.calls), app.began(on="c")) == (2, [])
        app.cluster.heal()
        app.sleep(35)
        assert len(set(app.began())) == len(app.calls) == 3


def test_a_map_is_taken_over_with_its_children():
    with service() as app:

        def handler(task, node):
            if task.input is not None:
                return app.step(task, node, task.input, 1)
            app.step(task, node, "plan", 0.1)
            task.map("pages", jobs("page", 6), under=SWARM)
            return app.step(task, node, "bind", 0.1)

        app.serve("abc", handler, jobs=1)
        app.add("a", "book")
        lost = app.first_call().node
        app.until(lambda: len(app.calls) == 4, 5)
        running = {call.what for call in app.calls if call.node == lost and not call.ended_s}
        before = app.began(on=lost)
        app.cut(lost)
        app.until(lambda: "bind" in app.began(), 40)
        app.cluster.heal()
        app.sleep(8)
        assert app.began(on=lost) == before
        assert sorted(app.began()) == sorted(["plan", "bind", *jobs("page", 6), *running])


@pytest.mark.parametrize("by_then", ["waits", "runs", "is done"])
def test_a_failure_on_the_minority_undoes_nothing_that_the_majority_has_taken_over(by_then):
    """The cut itself makes the step fail, as when the machine has lost its network."""
    with service() as app:
        shop = mesh.App("Shop")

        def charge():
            is_first = not app.calls
            app.work("charge", "", 1)
            if is_first:
                raise ConnectionError

        @shop.handler(retries=0)
        def order(task: mesh.BlockingTask, _: int) -> None:
            task.step("charge", charge)
            if by_then == "waits":
                task.sleep("15s")
            app.step(task, "", "pack", 15 if by_then == "runs" else 0)
            app.step(task, "", "ship", 0)

        @order.on_failure
        def undo(task: mesh.BlockingTask, _: int, __: mesh.Failure) -> None:
            app.step(task, "", "refund", 0)

        m = app.on("a")
        m.set_majority(shop.swarm(m), ["a", "b", "c"])
        app.cluster.converge()
        app.cluster.start("c", shop.serve)
        app.sleep(2)
        task = order.submit(m, 1)
        app.first_call()
        app.cut("c")
        app.cluster.start("a", shop.serve)
        app.until(lambda: len(app.calls) > 1, 35)
        app.sleep(3)
        assert app.on("c").show(task).stage == "ready"
        app.cluster.heal()
        app.sleep(25)
        assert app.began() == ["charge", "charge", "pack", "ship"]
        assert m.show(task).stage == "done"
