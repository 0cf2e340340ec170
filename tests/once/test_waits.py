"""A `once` step that lacks its hosts, or may have lost its ticket, waits where people see it."""

import shutil

import pytest

import mesh
from tests.once.shop import SWARM, Bank, may_call, open_shop, serve_app
from tests.virtual_commands import run_command

pytestmark = [pytest.mark.full, pytest.mark.integration]


def causes(shop, on=None):
    found = shop.ask("report", on)["causes"]
    return {it["code"]: it for it in found if it["code"] in {"apart", "tickets_lost"}}


def test_a_worker_without_a_link_to_the_hosts_leaves_the_task_to_another():
    with open_shop("pqr") as shop:
        bank = Bank()
        shop.cluster.unlink("p", "r")
        shop.ask("update", node=SWARM, set=[["alert_after", "1m"]])
        shop.serve(bank.handler, "r")
        task = shop.order(retries=0)
        shop.sleep(40)
        assert shop.stage(task) == "ready"
        assert not causes(shop, "q")["apart"]["needs_person"]
        shop.sleep(40)
        assert causes(shop, "q")["apart"]["is_alert"]
        assert "which runs at most once" in str(shop.ask("health", "q"))
        assert len(shop.on("p", lambda m: m.show(task))["attempts"]) == 1

        shop.serve(bank.handler, "q")
        assert shop.result(task) == bank.receipt()
        assert not causes(shop)


def test_the_worker_goes_on_once_the_hosts_are_back():
    with open_shop("pq") as shop:
        bank = Bank()
        shop.cluster.kill("p")
        task = shop.order(on="q", retries=0)
        shop.serve(bank.handler, "q")
        shop.sleep(30)
        assert shop.stage(task, "q") == "ready"
        shop.cluster.restart("p")
        assert shop.result(task, "q") == bank.receipt()


def test_a_forgotten_founder_alerts_at_once_and_other_hosts_wait_for_a_person():
    with open_shop("pq", admins="q") as shop:
        bank = Bank()
        shop.cluster.kill("p")
        shop.sleep(10)
        shop.ask("forget", "q", peer="p", everywhere=True)
        older = shop.order(on="q")
        shop.serve(bank.handler, "q")
        shop.sleep(5)
        cause = causes(shop, "q")["apart"]
        assert cause["is_alert"] and "--majority-of" in cause["hint"]

        shop.name_hosts("q", on="q")
        shop.sleep(20)
        shop.result(shop.order("B", on="q"), "q")
        assert list(causes(shop, "q")) == ["tickets_lost"]
        assert bank.count() == 0
        shop.ask("resume", "q", node=SWARM, once=True)
        assert shop.result(older, "q") == bank.receipt()


def restore(shop, node, backup):
    shop.cluster.kill(node)
    shutil.rmtree(shop.cluster.home(node))
    assert run_command(shop.cluster.home(node), "restore", backup)[0] == 0
    shop.sleep(1)
    shop.cluster.restart(node)


def test_a_restored_lone_node_holds_older_tasks_and_their_children_under_one_alert(tmp_path):
    bank = Bank()
    app = mesh.App("Pay")

    @app.handler
    def salary(task: mesh.BlockingTask, person: str) -> None:
        bank.pay(person, 1)

    @app.handler
    def payroll(task: mesh.BlockingTask) -> None:
        salary.submit(task, "bo")
        salary.submit(task, "cy", key="cy")

    with open_shop() as shop:
        paid = shop.on("p", lambda m: salary.submit(m, "al"))
        shop.on("p", lambda m: payroll.submit(m, None))
        shop.ask("backup", file=str(tmp_path / "backup"))
        shop.cluster.start("p", app.serve)
        shop.until(lambda: len(bank.ledger) == 3)
        restore(shop, "p", tmp_path / "backup")
        shop.sleep(30)
        shop.result(shop.on("p", lambda m: salary.submit(m, "di")))

        cause = causes(shop)["tickets_lost"]
        assert (cause["count"], cause["is_alert"], len(bank.ledger)) == (3, True, 4)
        assert str(shop.ask("health")).count("mesh resume / --once") == 1
        assert not shop.questions()

        assert run_command(shop.cluster.home("p"), "done", paid)[0] == 0
        assert run_command(shop.cluster.home("p"), "resume", "/", "--once")[0] == 0
        shop.until(lambda: len(bank.ledger) == 6)
        assert bank.count("al") == 1


def test_a_restored_founder_holds_only_what_it_decided_alone(tmp_path):
    with open_shop("pqr", "pqr") as shop:
        with shop.cluster.connect("p") as m:
            outside = m.create("Outside").id
        inside = shop.order()
        shop.ask("backup", file=str(tmp_path / "backup"))
        shop.cluster.converge()
        restore(shop, "p", tmp_path / "backup")
        shop.until(lambda: not shop.ask("status")["blocked"], every=2)
        shop.sleep(2)
        assert shop.on("q", lambda m: (may_call(m, inside), may_call(m, outside))) == (True, False)


def test_a_run_that_waits_for_a_call_or_a_child_is_not_reported_as_hung():
    bank = Bank(after_s=1)
    app = mesh.App("Shop")

    @app.handler
    def payout(task: mesh.BlockingTask, order: str) -> None:
        bank.pay(order, 1)

    @app.handler
    def settle(task: mesh.BlockingTask, order: str) -> None:
        payout.run(task, order)

    with open_shop() as shop:
        serve_app(shop, app, jobs=2)
        shop.result(shop.on("p", lambda m: settle.submit(m, "A")))
        task = shop.on("p", lambda m: settle.submit(m, "B"))
        shop.until(lambda: bank.count("B"), every=0.25)
        shop.cluster.kill("p")
        shop.cluster.restart("p")
        shop.sleep(60)

        assert len(shop.ask("list", stage="running")) == 2
        assert shop.ask("report")["overdue"] == []
        assert "waits for its children" in shop.why(task)
        assert "waits for the outcome of step 'pay B'" in shop.why(task)
