"""`once` steps in each kind of handler: their options, errors, names and interruptions."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context, copy_context
from dataclasses import dataclass
from functools import partial

import anyio
import pytest
import trio

import mesh
from mesh.testing import rehearsals
from tests.once.shop import SWARM, Bank, Declined, open_shop, serve_async

pytestmark = [pytest.mark.full, pytest.mark.integration]
KINDS = ["sync", "asyncio", "trio"]
KINDS += [pytest.param(it, marks=pytest.mark.slow) for it in ("thread of async", "loop of sync")]


@pytest.fixture
def shop():
    with open_shop() as opened:
        yield opened


def serve_payment(shop, kind, *, lasting_s=0, errors=(), **options):
    """Serve a handler of that *kind*, which pays and then ships; return what it has done."""
    done = []
    errors = list(errors)

    def end_call():
        done.append("returned")
        if errors:
            raise errors.pop(0)
        return "receipt"

    declare = mesh.step(once=True, name="pay {order}", no_effect=Declined, **options)

    @declare
    def pay(order):
        done.append("called")
        time.sleep(lasting_s)
        return end_call()

    @declare
    async def pay_async(order):
        done.append("called")
        await anyio.sleep(lasting_s)
        return end_call()

    async def pay_in_loop():
        return await pay_async("A")

    def handler(task):
        receipt = pay("A") if kind == "sync" else asyncio.run(pay_in_loop())
        task.step("ship", done.append, "shipped")
        return receipt

    async def async_handler(task):
        is_in_thread = kind == "thread of async"
        receipt = await (anyio.to_thread.run_sync(pay, "A") if is_in_thread else pay_async("A"))
        await task.step("ship", done.append, "shipped")
        return receipt

    if kind in {"sync", "loop of sync"}:
        shop.serve(handler, grace=20)
    else:
        serve_async(shop, async_handler, "trio" if kind == "trio" else "asyncio", grace=20)
    return done


@pytest.mark.parametrize("kind", KINDS)
def test_only_an_error_without_effect_is_retried_and_any_other_is_put_to_a_person(shop, kind):
    errors = [Declined(), Declined(), ConnectionResetError("no reply")]
    done = serve_payment(shop, kind, errors=errors, retries=5)
    task = shop.order()

    assert "raised ConnectionResetError: no reply." in shop.question()["text"]
    shop.sleep(30)
    assert done.count("called") == 3
    shop.answer("repeat")

    assert shop.result(task) == "receipt"
    assert done.count("called") == 4


@pytest.mark.parametrize("kind", KINDS)
def test_the_brake_lets_a_running_call_finish_and_starts_no_further_step(shop, kind):
    done = serve_payment(shop, kind, lasting_s=60)
    task = shop.order()
    shop.until(lambda: done)

    shop.ask("pause", node=SWARM, now=True)
    shop.sleep(180)
    assert done == ["called", "returned"]
    shop.ask("resume", node=SWARM)

    assert shop.result(task) == "receipt"
    assert done == ["called", "returned", "shipped"]


@pytest.mark.parametrize("kind", ["asyncio", "trio"])
def test_the_brake_cancels_a_call_after_two_minutes(shop, kind):
    done = serve_payment(shop, kind, lasting_s=140)
    shop.order()
    shop.until(lambda: done)

    shop.ask("pause", node=SWARM, now=True)
    shop.sleep(180)
    shop.ask("resume", node=SWARM)

    assert "The call was interrupted." in shop.question()["text"]
    assert done == ["called"]


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_budget_that_stops_one_branch_lets_the_call_in_another_finish(shop, backend):
    done = []

    @mesh.step(once=True, name="pay {order}")
    async def pay(order):
        for _ in range(3):
            await anyio.sleep(10)
            await mesh.current_task().spend(cost=1)
        await mesh.current_task().step("note", done.append, "paid")

    async def think(task):
        for _ in range(10):
            await task.step("think", anyio.sleep, 4)

    async def handler(task):
        async with anyio.create_task_group() as group:
            group.start_soon(pay, "A")
            group.start_soon(think, task)

    shop.on("p", lambda m: m.set_budget(SWARM, cost=0.5, hard=True))
    serve_async(shop, handler, backend)
    task = shop.order()
    shop.sleep(100)
    assert (done, shop.stage(task)) == (["paid"], "ready")
    shop.on("p", lambda m: m.set_budget(SWARM, cost=100, hard=True))

    shop.result(task)
    assert done == ["paid"]


@pytest.mark.parametrize(("lasting_s", "is_asked"), [(5, False), (100, True)])
@pytest.mark.parametrize("kind", ["sync", "asyncio"])
def test_a_stopping_program_gives_the_call_its_grace(shop, kind, lasting_s, is_asked):
    done = serve_payment(shop, kind, lasting_s=lasting_s)
    task = shop.order()
    shop.until(lambda: done)
    began_s = time.time()

    shop.cluster.stop("p")
    assert time.time() - began_s < 60
    again = serve_payment(shop, kind)

    if is_asked:
        assert "Its outcome is unknown" in shop.question()["text"]
    else:
        assert shop.result(task) == "receipt"
    assert "called" not in again


def test_a_handler_that_catches_everything_cannot_pay_again(shop):
    bank = Bank()
    bank.errors = [(False, Declined()), (True, TimeoutError("no reply"))]

    def handler(task):
        for _ in range(5):
            with suppress(Exception):
                return bank.pay("A", 30)
        return bank.pay("by other means", 30)

    shop.serve(handler)
    task = shop.order()
    assert "no reply" in shop.answer("no")
    shop.answer("17")

    assert shop.result(task) == 17
    assert len(bank.entered) == 2
    assert bank.ledger == [("A", 30)]


def test_a_steps_timeout_means_unknown_even_if_no_effect_covers_it(shop):
    calls = []

    @mesh.step(once=True, name="pay {order}", timeout=5, retries=3, no_effect=OSError)
    async def pay(order):
        calls.append(order)
        await asyncio.sleep(60)

    async def handler(task):
        await pay("A")

    serve_async(shop, handler)
    shop.order()

    assert "raised TimeoutError: step pay took over 5 s" in shop.question()["text"]
    assert calls == ["A"]


def test_retry_on_narrows_the_errors_without_effect(shop):
    class Busy(Declined):
        pass

    bank = Bank(retries=5, retry_on=Busy)
    bank.errors = [(False, Busy()), (False, Declined("no funds"))]

    def handler(task):
        try:
            return bank.pay("A", 30)
        except Declined as error:
            return str(error)

    shop.serve(handler)

    assert shop.result(shop.order()) == "no funds"
    assert len(bank.entered) == 2


def test_a_kill_between_two_tries_needs_no_person():
    bank = Bank(retries=1, retry_delay=60)
    bank.errors = [(False, Declined())]
    with open_shop("pq") as shop:
        task = shop.order()
        shop.serve(bank.handler, on="q")
        shop.until(lambda: bank.entered)
        shop.sleep(2)
        shop.cluster.kill("q")
        shop.serve(bank.handler)
        assert shop.result(task) == bank.receipt()


@pytest.mark.parametrize("error", [mesh.Fail("later", retry=True), mesh.Snooze(5)])
def test_a_verdict_of_the_function_reaches_the_task_and_leaves_the_ticket_live(shop, error):
    bank = Bank()
    bank.errors = [(True, error)]
    shop.serve(bank.handler)
    shop.order()

    assert f"raised {type(error).__name__}" in shop.question()["text"]
    assert len(bank.entered) == 1


def test_a_call_that_the_handler_has_cancelled_is_not_made_again(shop):
    calls = []

    @mesh.step(once=True, name="pay {order}")
    async def pay(order):
        calls.append(order)
        await asyncio.sleep(60)

    async def handler(task):
        for _ in range(3):
            with suppress(TimeoutError):
                await asyncio.wait_for(pay("A"), 5)

    serve_async(shop, handler)
    shop.order()

    assert "The call was interrupted." in shop.question()["text"]
    assert calls == ["A"]


def test_every_way_to_call_the_function_has_the_same_ticket(shop):
    calls = []

    class Client:
        @mesh.step(once=True, name="pay {order}")
        def pay(self, order):
            calls.append(order)
            return len(calls)

    pay = Client().pay

    def handler(task):
        with ThreadPoolExecutor() as pool:
            return [
                pay("A"),
                task.step("pay A", pay, "A"),
                task.step("lambda", lambda: pay("A")),
                task.step("partial", partial(pay, "A")),
                task.step("pool", lambda: pool.submit(copy_context().run, pay, "A").result()),
                pay(order="A"),
                pool.submit(task.step, "pay B", pay, "B").result(),
            ]

    shop.serve(handler, replay=False)

    assert shop.result(shop.order()) == [1, 1, 1, 1, 1, 1, 2]


@pytest.mark.parametrize(
    ("mistake", "words"),
    [
        (lambda pay, _: pay("A"), 'declare name="pay {order}"'),
        (lambda pay, task: task.step("pay", pay), "pay(): missing a required argument"),
    ],
)
def test_a_mistaken_call_fails_without_a_ticket(shop, mistake, words):
    @mesh.step(once=True)
    def pay(order):
        return "paid"

    mistakes = [mistake]

    def handler(task):
        return mistakes.pop()(pay, task) if mistakes else task.step("pay", pay, "A")

    shop.serve(handler)
    task = shop.order(retries=0)
    with pytest.raises(mesh.TaskFailed) as caught:
        shop.on("p", lambda m: m.result(task, 60))
    assert words in caught.value.reason
    shop.ask("redrive", node=task)

    assert shop.result(task) == "paid"


def test_parallel_branches_make_one_call_for_each_name():
    paid = []

    @mesh.step(once=True, name="pay {order}")
    async def pay(order):
        paid.append(order)
        await trio.sleep(1)

    async def handler(task):
        async with trio.open_nursery() as nursery:
            for tool, order in enumerate("xxxyz"):
                nursery.start_soon(task.step, f"tool {tool}", lambda order=order: pay(order))

    with open_shop("pqr", "pqr") as shop:
        serve_async(shop, handler, "trio")
        shop.result(shop.order())
    assert sorted(paid) == list("xyz")


@pytest.mark.slow
def test_parallel_branches_pay_once_across_a_split():
    paid = []

    @mesh.step(once=True, name="pay {order}")
    async def pay(order):
        paid.append(order)
        await asyncio.sleep(1)
        return order

    async def handler(task):
        return await asyncio.gather(*map(pay, "xyz"))

    async def program(m):
        await m.serve(handler, under=SWARM, replay=True)

    with open_shop("pqr", "pqr") as shop:
        shop.cluster.partition("p", ["q", "r"])
        task = shop.order(on="p")
        shop.order(on="q")
        shop.cluster.start(["p", "q"], program)
        shop.sleep(30)
        shop.cluster.heal()
        assert shop.result(task) == list("xyz")
    assert sorted(paid) == list("xyz")


def test_parallel_calls_with_unknown_outcomes_get_a_question_each(shop):
    calls = []

    @mesh.step(once=True, name="pay {order}")
    async def pay(order, lasting_s):
        calls.append(order)
        await asyncio.sleep(lasting_s)
        if order != "slow" and calls.count(order) == 1:
            raise ConnectionResetError
        return order

    async def handler(task):
        return await asyncio.gather(pay("x", 0), pay("y", 1), pay("slow", 90))

    serve_async(shop, handler)
    task = shop.order()
    shop.until(lambda: len(shop.questions()) == 2)
    shop.answer("repeat")
    shop.answer("repeat")

    assert shop.result(task) == ["x", "y", "slow"]
    assert sorted(calls) == ["slow", "x", "x", "y", "y"]


@pytest.mark.slow
def test_many_jobs_on_three_nodes_pay_each_order_once():
    bank = Bank(after_s=1)
    orders = [f"order {number}" for number in range(40)]
    with open_shop("pqr", "pqr") as shop:
        shop.cluster.link("p", ["q", "r"], delay="20ms")
        shop.serve(bank.handler, on="pqr", jobs=8)
        shop.on("p", lambda m: list(m.map(orders, under=SWARM)))
    assert sorted(order for order, _ in bank.ledger) == sorted(orders)


@dataclass
class Receipt:
    number: int


def test_a_persons_result_must_fit_the_steps_type(shop):
    @mesh.step(once=True, name="pay {order}")
    def pay(order) -> Receipt:
        raise ConnectionResetError

    shop.serve(lambda _: pay("A").number)
    task = shop.order()
    shop.answer("no")
    shop.answer("it is paid")

    assert "does not fit Receipt" in shop.answer('{"number": 7}')
    assert shop.result(task) == 7


@pytest.mark.parametrize(("characters", "is_shared"), [(14_998, True), (14_999, False)])
def test_a_long_result_is_not_shared_with_a_fresh_start(shop, characters, is_shared):
    calls = []

    @mesh.step(once=True, name="pay {order}")
    def pay(order) -> str:
        calls.append(order)
        return "😀" * characters

    shop.serve(lambda _: len(pay("A")))
    task = shop.order()
    assert shop.result(task) == characters
    shop.ask("reopen", node=task)
    assert "It has taken effect" in shop.answer("no")
    if not is_shared:
        shop.answer("0017")

    assert shop.result(task) == (characters if is_shared else 4)
    assert calls == ["A"]


def test_outside_a_task_the_function_is_plain_and_retries_only_what_had_no_effect():
    bank = Bank(retries=3, retry_delay=0)
    bank.errors = [(False, Declined()), (True, ValueError())]

    with pytest.raises(ValueError, match=r"^$"):
        bank.pay("A", 30)

    assert len(bank.entered) == 2


def test_a_thread_without_the_handlers_context_cannot_call_the_function(shop):
    bank = Bank()
    errors = []

    def call():
        with pytest.raises(mesh.Fail) as caught:
            bank.pay("A", 30)
        errors.append(caught.value)

    def handler(task):
        thread = threading.Thread(target=call)
        thread.start()
        thread.join()

    shop.serve(handler)
    shop.result(shop.order())

    assert len(errors) == 1
    assert not bank.entered


def test_an_async_task_without_the_handlers_context_cannot_call_the_function(shop):
    @mesh.step(once=True, name="pay {order}")
    async def pay(order):
        return "paid"

    async def call():
        await pay("A")

    async def handler(task):
        with pytest.raises(mesh.Fail, match="lacks a task's context"):
            await asyncio.create_task(call(), context=Context())

    serve_async(shop, handler)
    shop.result(shop.order())


def test_a_claim_without_a_block_needs_task_step(shop):
    bank = Bank()
    with shop.cluster.connect("p") as m:
        task = m.claim(shop.order())
        with pytest.raises(mesh.Fail, match="lacks a task's context"):
            task.step("tool", lambda: bank.pay("A", 30))
        assert task.step("pay A", bank.pay, "A", 30) == {"paid": 30}
    assert bank.count() == 1


def test_a_worker_needs_no_more_than_its_role(shop):
    bank = Bank()
    bank.errors = [(False, TimeoutError())]
    shop.ask("restrict", name="robot", role="worker")
    task = shop.order()
    with shop.cluster.connect("p", session="robot") as m:
        m.serve(bank.handler, under=SWARM, until_empty=True)
        shop.answer("repeat")
        m.serve(bank.handler, under=SWARM, until_empty=True)

    assert shop.result(task) == bank.receipt()


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"once": "yes"}, "invalid once"),
        ({"no_effect": OSError}, "applies only to a `once` step"),
        ({"once": True, "no_effect": [OSError]}, "invalid no_effect"),
        ({"once": True, "no_effect": KeyboardInterrupt}, "invalid no_effect"),
        ({"once": True, "retries": 2}, "would do nothing"),
    ],
)
def test_bad_options_are_refused(options, words):
    with pytest.raises(mesh.UsageError, match=words):
        mesh.step(**options)


@pytest.mark.parametrize("virtual", [True, False])
def test_rehearsals_interrupt_the_call_and_answer_truthfully(virtual):
    bank = Bank()
    points = []
    for rehearsal in rehearsals(bank.handler, input="A", error=ConnectionError, virtual=virtual):
        bank.ledger.clear()
        assert rehearsal.run() == bank.receipt(), rehearsal
        assert bank.count() == 1, rehearsal
        points.append(str(rehearsal))
    assert "rehearsal stopped during the call of step 2 ('pay')" in points
    assert "rehearsal with an error in step 2 ('pay')" in points


@pytest.mark.slow
def test_rehearsals_interrupt_a_call_beside_others_and_within_a_step():
    paid = []

    @mesh.step(once=True, name="pay {order}")
    async def pay(order) -> str:
        paid.append(order)
        await asyncio.sleep(1)
        return "17"

    async def handler(task):
        return await asyncio.gather(pay("x"), task.step("tool", lambda: pay("y")))

    for rehearsal in rehearsals(handler, error=ConnectionError, virtual=True):
        paid.clear()
        assert rehearsal.run() == ["17", "17"], rehearsal
        assert sorted(paid) == ["x", "y"], rehearsal
