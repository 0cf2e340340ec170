"""Splits, deaths, revocations and prunings. The central cases pay twice without `once`."""

import asyncio
import os
import time

import pytest

import mesh
from mesh.swarm import barriers
from tests.once.shop import SWARM, Bank, open_shop

pytestmark = [pytest.mark.full, pytest.mark.integration]


def on_both_sides(shop, handler):
    """Run one keyed task on p and on q, apart; return it, and each side's stage and reason."""
    shop.cluster.partition("p", ["q", "r"])
    shop.sleep(10)
    task = shop.order(on="p")
    assert shop.order(on="q") == task
    shop.serve(handler, on="pq")
    shop.sleep(30)
    stages = {node: shop.stage(task, node) for node in "pq"}
    reasons = {node: shop.why(task, node) for node in "pq"}
    shop.cluster.heal()
    shop.sleep(30)
    return task, stages, reasons


@pytest.mark.slow
def test_a_split_pays_twice_without_once():
    bank = Bank(once=False)
    with open_shop("pqr", "pqr") as shop:
        on_both_sides(shop, bank.handler)
    assert bank.count() == 2


def test_in_a_split_only_the_majority_pays_and_the_other_side_names_the_hosts():
    bank = Bank()
    with open_shop("pqr", "pqr") as shop:
        task, stages, reasons = on_both_sides(shop, bank.handler)
        assert stages == {"p": "ready", "q": "done"}
        assert "waits at a `once` step" in reasons["p"]
        assert "a majority of the hosts p, q, r; it has no link to q, r" in reasons["p"]
        assert shop.result(task, "p") == shop.result(task, "q") == bank.receipt()
        verdict = shop.cluster.verdict()
    assert bank.count() == 1
    assert [call.node for call in verdict.calls if call.step == "pay"] == ["q"]
    assert {step for _, step in verdict.repeated} == {"assess"}


def test_without_a_list_the_founder_decides(caplog):
    bank = Bank()
    with open_shop("pqr") as shop:
        _, stages, reasons = on_both_sides(shop, bank.handler)
    assert stages == {"p": "done", "q": "ready"}
    assert "for the founder, p; it has no link to p" in reasons["q"]
    assert caplog.text.count("which runs at most once, for the founder, p") == 1
    assert bank.count() == 1


@pytest.mark.slow
def test_a_wait_for_hosts_uses_no_attempt_and_no_job():
    bank = Bank()

    def handler(task):
        return bank.pay("A", 30) if task.input == "A" else "no payment"

    with open_shop("pqr", "pqr") as shop:
        shop.cluster.partition("p", "q", "r")
        for node in "pqr":
            task = shop.order(on=node, retries=0)
        shop.serve(handler, on="pqr", jobs=1)
        shop.sleep("3m")
        assert shop.result(shop.order("B")) == "no payment"
        assert not bank.entered
        shop.cluster.heal()
        assert shop.result(task) == {"paid": 30}
    assert bank.count() == 1


def test_parallel_steps_that_wait_write_nothing_more_and_hold_back_no_question():
    @mesh.step(once=True, name="pay {order}")
    async def pay(order):
        raise AssertionError("no majority has granted this")

    async def confirm_later(task):
        await asyncio.sleep(13)
        await task.confirm("Go on?")

    async def handler(task):
        await asyncio.gather(pay("x"), pay("y"), confirm_later(task))

    with open_shop("pq", "q") as shop:
        shop.cluster.kill("q")
        task = shop.order()
        shop.serve(handler)
        shop.sleep(2)
        before = shop.ask("history", node=task)
        shop.sleep(9)
        assert shop.ask("history", node=task) == before
        assert shop.question()["text"] == "Go on?"


@pytest.mark.slow
def test_hosts_that_are_linked_but_too_slow_grant_nothing(monkeypatch):
    monkeypatch.setattr(barriers, "BARRIER_MS", 500)
    bank = Bank()

    def handler(task):
        task.step("think", time.sleep, 10)
        return bank.pay("A", 30)

    with open_shop("pqr", "pqr") as shop:
        task = shop.order()
        shop.serve(handler)
        shop.sleep(9)
        shop.cluster.link("p", ["q", "r"], delay=0.4)
        shop.until(lambda: "too few have answered in time" in shop.why(task))
        assert not bank.entered
        shop.cluster.link("p", ["q", "r"], delay=0)
        assert shop.result(task) == {"paid": 30}
    assert bank.count() == 1


@pytest.mark.slow
def test_the_steps_around_the_call_may_have_other_names_on_each_side():
    bank = Bank()

    def handler(task):
        tag = task.step("agent", lambda: os.urandom(4).hex())
        paid = task.step(f"{tag}: tool", lambda: bank.pay("A", 30))
        task.sleep("2m")
        return paid

    with open_shop("pqr", "pqr") as shop:
        task, _, _ = on_both_sides(shop, handler)
        assert shop.result(task) == {"paid": 30}
    assert bank.count() == 1


@pytest.mark.slow
def test_a_person_decides_if_the_side_that_goes_on_has_another_amount():
    bank = Bank()
    amounts = [40, 30]

    def handler(task):
        amount = task.step("assess", amounts.pop)
        # The line with more steps wins.
        for number in range(5 if amount == 40 else 0):
            task.step(f"think {number}", int)
        paid = bank.pay("A", amount)
        task.sleep("2m")
        return paid

    with open_shop("pqr", "pqr") as shop:
        shop.cluster.partition("p", ["q", "r"])
        for node in "qp":
            task = shop.order(on=node)
            shop.serve(handler, on=node)
            shop.sleep(10)
        shop.cluster.heal()
        question = shop.answer("no")
        assert shop.result(task) == {"paid": 30}
    assert 'Machine q called pay(order="A", amount=30)' in question
    assert 'other arguments: pay(order="A", amount=40)' in question
    assert bank.ledger == [("A", 30)]


def killed(shop, bank, *, has_paid):
    task = shop.order(on="r")
    shop.serve(bank.handler, on="r")
    shop.until(lambda: bank.ledger if has_paid else bank.entered, every=0.5)
    shop.cluster.kill("r")
    assert bank.count() == has_paid
    shop.serve(bank.handler, on="q")
    return task


@pytest.mark.slow
def test_a_kill_pays_twice_without_once():
    bank = Bank(once=False, after_s=5)
    with open_shop("pqr", "pqr") as shop:
        shop.result(killed(shop, bank, has_paid=True))
    assert bank.count() == 2


def test_after_a_kill_a_person_gives_the_result():
    bank = Bank(after_s=5)
    with open_shop("pqr", "pqr") as shop:
        task = killed(shop, bank, has_paid=True)
        shop.until(
            lambda: "the outcome of step 'pay', which r has begun" in shop.why(task), every=5
        )
        shop.question()
        shop.cluster.restart("r")
        shop.sleep(30)
        question = shop.answer("no")
        assert "What is the result of step 'pay'?" in shop.answer('{"paid": "by hand"}')
        assert shop.result(task) == {"paid": "by hand"}
        verdict = shop.cluster.verdict()
    assert question.startswith("Run step 'pay' again? Its outcome is unknown.")
    assert f'Machine r called pay(order="A", amount={bank.receipt()["paid"]}) at 20' in question
    assert len(bank.entered) == 1
    assert not verdict.repeated


@pytest.mark.slow
def test_after_a_kill_before_the_effect_a_yes_runs_the_step():
    bank = Bank(before_s=5)
    with open_shop("pqr", "pqr") as shop:
        task = killed(shop, bank, has_paid=False)
        shop.question()
        shop.sleep(30)
        assert not bank.ledger
        shop.answer("repeat")
        assert shop.result(task) == bank.receipt()
        verdict = shop.cluster.verdict()
    assert bank.count() == 1
    assert len(verdict.repeated["/test/Shop/A", "pay"]) == len(bank.entered) == 2


@pytest.mark.parametrize("is_asker_dead", [False, True])
def test_a_late_result_closes_the_question(is_asker_dead):
    bank = Bank(after_s=5)

    def hanging(task):
        bank.handler(task)
        time.sleep(3600)

    with open_shop("pqr", "pqr") as shop:
        task = shop.order(on="r")
        shop.serve(hanging, on="r")
        shop.until(lambda: bank.ledger, every=0.5)
        shop.cluster.partition("r", ["p", "q"])
        shop.serve(bank.handler, on="q")
        shop.question()
        if is_asker_dead:
            shop.cluster.kill("q")
            shop.serve(bank.handler, on="p")
        shop.cluster.heal()
        assert shop.result(task) == bank.receipt()
    assert bank.count() == 1


@pytest.mark.parametrize("end", ["done", "cancelled"])
def test_a_late_result_reopens_no_task_that_has_ended(end):
    bank, starts = Bank(after_s=5), []

    def handler(task):
        starts.append(task.attempt)
        result = bank.handler(task)
        time.sleep(0 if end == "done" else 3600)
        return result

    with open_shop("pqr", "pqr") as shop:
        task = shop.order(on="r")
        shop.serve(handler, on="r")
        shop.until(lambda: bank.ledger, every=0.5)
        shop.cluster.partition("r", ["p", "q"])
        shop.serve(handler, on="q")
        shop.question()
        if end == "cancelled":
            shop.on("r", lambda m: m.cancel(task))
        shop.await_stage(task, end, on="r")
        started = len(starts)
        shop.cluster.heal()
        shop.sleep(60)
        assert (shop.stage(task), shop.questions(), len(starts)) == (end, [], started)
    assert bank.count() == 1


def test_a_cancellation_that_the_barrier_brings_prevents_the_call():
    bank = Bank()
    with open_shop("pq", "q") as shop:
        task = shop.order()
        shop.cluster.converge()
        shop.cluster.partition("p", "q")
        shop.serve(bank.handler)
        shop.until(lambda: "at most once" in shop.why(task))
        shop.on("q", lambda m: m.cancel(task))
        shop.cluster.heal()
        shop.await_stage(task, "cancelled")
        shop.sleep(30)
    assert not bank.entered


@pytest.mark.slow
def test_a_task_that_is_pruned_while_a_side_waits_gets_no_call():
    bank = Bank()
    with open_shop("pqr", "pqr") as shop:
        shop.cluster.partition("r", ["p", "q"])
        task = shop.order(on="p")
        shop.order(on="r")
        shop.serve(bank.handler, on="pr")
        shop.result(task)
        shop.sleep("2m")
        shop.ask("prune", older_than="1m", yes=True)
        shop.sleep(20)
        with pytest.raises(mesh.Pruned):
            shop.stage(task, "q")
        shop.cluster.heal()
        shop.sleep("2m")
        shop.order(on="q")
        assert shop.result(shop.order("B", on="r"), "r")
    assert [order for order, _ in bank.ledger] == ["A", "B"]


def test_a_revoked_ticket_still_counts():
    bank = Bank()
    with open_shop("pqrx", "pqr") as shop:
        task = shop.order()
        shop.serve(bank.handler, on="x")
        shop.result(task)
        shop.cluster.kill("x")
        # This voids the ticket and the result, and so reopens the task.
        shop.ask("revoke", who="x", since="1h", yes=True)
        shop.serve(bank.handler, on="q")
        assert "whose entries are revoked" in shop.answer("no")
        shop.answer("17")
        assert shop.result(task) == 17
    assert bank.count() == 1


def test_hosts_that_are_lost_are_forgotten_and_replaced():
    bank = Bank()
    with open_shop("pqr", "pqr") as shop:
        shop.cluster.kill("q")
        shop.cluster.kill("r")
        task = shop.order()
        shop.serve(bank.handler)
        shop.sleep("1m")
        assert not bank.entered
        for node in "qr":
            shop.ask("forget", peer=node, everywhere=True)
        shop.name_hosts("p")
        shop.sleep(10)
        assert not bank.entered
        shop.ask("resume", node=SWARM, once=True)
        shop.result(task)
    assert bank.count() == 1
