"""What other tools have had reported. Each docstring names the project and its report."""

import asyncio
import contextvars
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import mesh
from tests.once.shop import SWARM, Bank, Declined, open_shop, serve_app

pytestmark = [pytest.mark.slow, pytest.mark.integration]


@pytest.fixture
def shop():
    with open_shop("pq", "p") as opened:
        yield opened


def serve_async(shop, handler, on="p", **options):
    async def program(m):
        await m.serve(handler, under=SWARM, **options)

    shop.cluster.start(list(on), program)


def slow_payment(calls, lasting_s):
    @mesh.step(once=True, name="pay {order}")
    async def pay(order):
        calls.append(order)
        await asyncio.sleep(lasting_s)
        return order

    async def handler(task):
        return await pay(task.input)

    return handler


def test_a_cancelled_call_under_a_lock_is_not_sent_again(shop):
    """temporal 8129."""
    calls = []
    serve_async(shop, slow_payment(calls, 20), jobs=2)
    first = shop.order("A", lock="account")
    second = shop.order("B", lock="account")
    shop.until(lambda: calls)
    shop.ask("cancel", node=first)
    assert shop.result(second) == "B"
    shop.ask("reopen", node=first)

    # The cancellation has let the call finish, so nobody is asked about it.
    assert shop.result(first) == "A"
    assert calls == ["A", "B"]


def test_a_step_that_a_crash_has_interrupted_can_be_retried(shop):
    """aws-durable-execution-sdk-java 394, and powertools-lambda-python 1038."""
    bank = Bank(before_s=5, retries=3)
    task = shop.order()
    shop.serve(bank.handler, on="q")
    shop.until(lambda: bank.entered)
    shop.cluster.kill("q")
    shop.cluster.restart("q")
    shop.answer("repeat")

    assert shop.result(task) == bank.receipt()
    assert bank.count() == 1


def test_a_call_that_outlasts_the_tasks_timeout_is_not_repeated_by_its_retries(shop):
    """aws-durable-execution-sdk-js 529, and recoupable/app 1918."""
    calls = []
    serve_async(shop, slow_payment(calls, 900))
    shop.order(timeout=3, retries=3)

    assert "The call was interrupted." in shop.question()["text"]
    assert calls == ["A"]


def test_a_short_timeout_of_the_task_still_leads_to_a_question_after_a_crash(shop):
    """powertools-lambda-python 738."""
    bank = Bank(after_s=5)
    shop.order(timeout=30, retries=3)
    shop.serve(bank.handler, on="q")
    shop.until(lambda: bank.entered)
    shop.cluster.kill("q")
    shop.cluster.restart("q")

    assert "Its outcome is unknown" in shop.question()["text"]
    assert bank.count() == 1


def test_an_error_after_the_effect_does_not_release_the_ticket_and_neither_does_time(shop):
    """powertools-lambda-python 801 and 8049."""
    bank = Bank()
    bank.errors = [(True, KeyError("receipt"))]
    shop.serve(bank.handler)
    shop.order(retries=5)
    shop.question()
    shop.cluster.sleep("60d", leap=True)
    shop.sleep(60)

    assert bank.count() == 1


def test_a_duplicate_that_gives_up_leaves_the_first_calls_ticket(shop):
    """powertools-lambda-typescript 5675."""
    calls = []
    pay = slow_payment(calls, 30)

    async def duplicate(task):
        await asyncio.sleep(1)
        # Giving up ends the run. The next one gets the first call's result at once.
        with suppress(TimeoutError):
            await asyncio.wait_for(task.step("second", lambda: pay(task)), 5)
        return await task.step("third", lambda: pay(task))

    async def handler(task):
        return await asyncio.gather(task.step("first", lambda: pay(task)), duplicate(task))

    serve_async(shop, handler)

    assert shop.result(task := shop.order()) == ["A", "A"]
    assert calls == ["A"]
    assert len(shop.ask("show", node=task)["attempts"]) == 2


@pytest.mark.parametrize("is_async", [True, False])
def test_a_task_that_is_dispatched_again_during_the_call_waits_for_it(shop, is_async):
    """dbos-transact-java 491, and vercel/workflow 3553."""
    calls = []

    @mesh.step(once=True, name="pay {order}")
    def pay(order):
        calls.append(order)
        time.sleep(60)
        return order

    def serve(node):
        if is_async:
            serve_async(shop, slow_payment(calls, 60), on=node)
        else:
            shop.serve(lambda task: pay(task.input), on=node)

    serve("q")
    task = shop.order()
    shop.until(lambda: calls)
    serve("p")
    shop.ask("release", node=task, force=True)

    assert shop.result(task) == "A"
    assert calls == ["A"]
    assert {run.node for run in shop.cluster.verdict().runs} == {"p", "q"}


def test_one_key_that_is_submitted_everywhere_at_once_pays_once(shop):
    """dbos-transact-java 226."""
    bank = Bank(after_s=1)
    shop.cluster.link("p", "q", delay=0.8)
    shop.serve(lambda task: bank.pay(task.input, 30), on="pq", jobs=4)
    tasks = {shop.order(name, on=node) for name in "ABCD" for node in "pq"}

    assert [shop.result(task) for task in tasks] == [{"paid": 30}] * 4
    assert len(bank.ledger) == 4


def test_parallel_steps_count_their_tries_apart(shop):
    """restate 4462."""
    calls = []

    @mesh.step(once=True, name="pay {order}", no_effect=Declined, retries=2)
    async def pay(order):
        calls.append(order)
        raise Declined

    async def handler(task):
        await asyncio.gather(pay("x"), pay("y"), return_exceptions=True)

    serve_async(shop, handler)
    shop.result(shop.order())

    assert sorted(calls) == list("xxxyyy")


def test_twenty_quick_retries_of_the_task_pay_once(shop):
    """techdiary.dev 104, about Inngest."""
    bank = Bank()
    runs = []

    def notify(task):
        bank.pay("A", 30)
        runs.append(task.attempt)
        if len(runs) <= 20:
            raise mesh.Snooze(0.05)

    shop.serve(lambda task: task.step("notify", notify, task), on="pq", replay=False)
    shop.result(shop.order())

    assert (len(runs), bank.count()) == (21, 1)


class Transfers:
    """An app whose *parent* has a child for each account. The parent fails until `is_mended`."""

    def __init__(self, shop, parent, **options):
        self.bank = Bank(**options)
        self.is_mended = False
        app = mesh.App("Pay")

        @app.handler(retries=0)
        def transfer(task: mesh.BlockingTask, account: str) -> None:
            self.bank.pay(account, 1)

        @app.handler(retries=0)
        def settle(task: mesh.BlockingTask) -> None:
            parent(task, transfer)
            if not self.is_mended:
                raise mesh.Fail("no printer")

        serve_app(shop, app, jobs=4)
        self.submit = lambda: shop.on("p", lambda m: settle.submit(m, None))


@pytest.mark.parametrize("pause_s", [0, 40], ids=["running", "finished"])
def test_a_child_that_outlives_its_failed_parent_is_known_after_a_fresh_start(shop, pause_s):
    """temporal 3624 and 10639, and cadence 3914: a reset was refused, or waited for ever."""
    app = Transfers(shop, lambda task, child: child.submit(task, "A"), after_s=30)
    task = app.submit()
    shop.await_stage(task, "failed")
    shop.sleep(pause_s)
    app.is_mended = True
    shop.ask("redrive", node=task, fresh=True)

    assert "a second time?" in shop.answer("no")
    shop.result(task)
    assert app.bank.count() == 1


def test_a_fresh_start_does_not_take_the_children_of_another_parent_for_its_own(shop):
    """temporal 7210."""
    accounts = iter(["A", "B", "B"])
    app = Transfers(shop, lambda task, child: child.run(task, next(accounts)))
    first = app.submit()
    shop.await_stage(first, "failed")
    shop.await_stage(app.submit(), "failed")
    app.is_mended = True
    shop.ask("redrive", node=first, fresh=True)

    shop.result(first)
    assert (app.bank.count("A"), app.bank.count("B")) == (1, 2)


def test_a_finished_parent_runs_again_from_a_step_and_asks_only_about_later_children(shop):
    """hatchet 4043, and cadence-go-client 987: finished children were dispatched again."""

    def parent(task, child):
        child.run(task, "A")
        task.step("check", int)
        child.run(task, "B")

    app = Transfers(shop, parent)
    app.is_mended = True
    task = app.submit()
    shop.result(task)
    shop.ask("redrive", node=task, from_step="check")

    assert "'pay B' a second time?" in shop.answer("no")
    shop.result(task)
    assert app.bank.ledger == [("A", 1), ("B", 1)]


def test_a_refund_that_on_failure_leaves_to_a_thread_is_not_lost_in_silence(shop):
    """hoangdaochuz/booking 39."""
    bank = Bank(after_s=5)
    bank.errors.append((False, ConnectionError()))
    app = mesh.App("Pay")

    @app.handler(retries=0)
    def book(task: mesh.BlockingTask) -> None:
        raise mesh.Fail("sold out")

    @book.on_failure
    def undo(task: mesh.BlockingTask, _: None, failure: mesh.Failure) -> None:
        pool = ThreadPoolExecutor(1)
        pool.submit(contextvars.copy_context().run, bank.pay, "A", -1)
        pool.shutdown(wait=False)
        time.sleep(1)

    serve_app(shop, app)
    shop.on("p", lambda m: book.submit(m, None))
    assert "outcome is unknown" in shop.answer("repeat")
    shop.until(lambda: bank.ledger == [("A", -1)])
