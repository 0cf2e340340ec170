"""Rehearsals expose a handler's mistakes, and pass a sound handler. Its own ledger is the judge."""

import asyncio
import contextvars
import decimal
import socket
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor

import anyio
import pytest
import trio

import mesh
from mesh.testing import RehearsalFailed, rehearsals

pytestmark = pytest.mark.timeout(600)
ORDERS = ["A", "B", "C"]
ledger = []


def record(effect):
    ledger.append(effect)
    return effect


def unpaid():
    return [order for order in ORDERS if order not in ledger]


def outcomes(handler, **options):
    """Return the ledger of each rehearsal, or else its failure, by its description."""
    found = {}
    for rehearsal in rehearsals(handler, **options):
        ledger.clear()
        try:
            rehearsal.run()
        except RehearsalFailed as failure:
            found[str(rehearsal)] = failure
        else:
            found[str(rehearsal)] = list(ledger)
    return found


def first(handler, **options):
    ledger.clear()
    return next(rehearsals(handler, **options))


def refund(task):
    amount = task.step("assess", lambda: 30)
    if task.confirm(f"Refund ${amount} for order {task.input}?"):
        task.step("pay", record, amount)
    return amount


# -- the points -----------------------------------------------------------------------------------


@pytest.mark.full
def test_there_is_a_rehearsal_for_each_step_and_the_result_and_each_error():
    assert outcomes(refund, input=17, error=ConnectionError) == {
        "rehearsal without an interruption": [30],
        "rehearsal stopped before step 1 ('assess')": [30],
        "rehearsal stopped before step 2 ('pay')": [30],
        "rehearsal stopped before its result": [30],
        "rehearsal with an error in step 1 ('assess')": [30],
        "rehearsal with an error in step 2 ('pay')": [30],
    }


def test_an_effect_outside_a_step_is_repeated():
    def handler(task):
        record("mail")
        task.step("pay", record, "pay")

    assert list(outcomes(handler).values()) == [
        ["mail", "pay"],
        ["mail", "mail", "pay"],
        ["mail", "pay", "mail"],
    ]


@pytest.mark.full
def test_a_failing_task_is_also_stopped_before_it_fails():
    runs = []

    def handler(task):
        runs.append(task.attempt)
        raise mesh.Fail("no stock")

    assert [it.reason for it in outcomes(handler).values()] == ["no stock", "no stock"]
    assert runs == [1, 1, 2]


async def pay_slowly(order):
    record(order)
    await anyio.sleep(0.05)


async def in_a_task_group(task):
    async with anyio.create_task_group() as group:
        for order in ORDERS:
            group.start_soon(task.step, f"pay {order}", pay_slowly, order)


async def with_parallel_questions(task):
    async def pay(order):
        if await task.confirm(f"Pay {order}?"):
            await task.step(f"pay {order}", pay_slowly, order)

    await asyncio.gather(*map(pay, ORDERS), return_exceptions=True)


def in_threads(task):
    with ThreadPoolExecutor() as pool:
        for order in ORDERS:
            pool.submit(contextvars.copy_context().run, task.step, f"pay {order}", record, order)


def nested(task):
    task.step("all", lambda: [task.step(f"pay {order}", record, order) for order in ORDERS])


def with_a_finally(task):
    task.step("A", record, "A")
    try:
        task.step("B", record, "B")
    finally:
        task.step("C", record, "C")


def with_fallbacks(task):
    for order in ORDERS:
        try:
            task.step(f"pay {order}", record, order)
        except Exception:  # noqa: BLE001 - it catches the stop too
            task.step(f"credit {order}", record, "credit")


def snoozing(task):
    for order in ORDERS:
        task.step(f"pay {order}", record, order)
        if task.attempt == 1:
            raise mesh.Snooze(86_400)


@pytest.mark.full
@pytest.mark.parametrize(
    "handler",
    [
        in_a_task_group,
        with_parallel_questions,
        in_threads,
        nested,
        with_a_finally,
        with_fallbacks,
        snoozing,
    ],
)
def test_a_sound_handler_raises_no_alarm(handler):
    found = outcomes(handler)
    assert len(found) >= 5
    assert {name: sorted(effects) for name, effects in found.items()} == dict.fromkeys(
        found, ORDERS
    )
    assert handler is not with_a_finally or all(it == ORDERS for it in found.values())


# -- mistakes -------------------------------------------------------------------------------------


class Row:
    def __init__(self, order):
        self.order = order


def item_in_an_object(task):
    for order in unpaid():
        task.step("pay", lambda row: record(row.order), Row(order))


@pytest.mark.full
def test_an_item_in_an_object_is_refused_even_without_an_interruption():
    straight, *_ = outcomes(item_in_an_object).values()
    assert "not compared between runs" in str(straight)


def item_in_a_closure(task):
    for order in unpaid():
        task.step("pay", lambda: record(order))  # noqa: B023 - it is called at once


def shrinking_list(task):
    for order in unpaid():
        task.step("pay", record, order)


def variable_set_in_a_step(task):
    orders = []
    task.step("load", lambda: orders.extend(ORDERS))
    task.step("pay", lambda: ledger.extend(orders))


def changing_argument(task):
    with tempfile.TemporaryDirectory() as folder:
        task.step("pay", lambda _: ledger.extend(ORDERS), folder)


def lost_class(task):
    count = task.step("count", decimal.Decimal, 3)
    task.step("pay", lambda: ledger.extend(ORDERS if count == 3 else []))


def undo_and_retry(task):
    task.step("A", record, "A")
    try:
        task.step("rest", lambda: ledger.extend(ORDERS[1:]))
    except ConnectionError:
        task.step("undo", lambda: ledger.remove("A"))
        raise


def errors_raised_later(task):
    failed = []
    for order in ORDERS:
        try:
            task.step(f"pay {order}", record, order)
        except ConnectionError:
            failed.append(order)
    if failed:
        raise RuntimeError(f"unpaid: {failed}")


@pytest.mark.full
@pytest.mark.parametrize(
    ("handler", "error"),
    [
        (item_in_a_closure, None),
        (shrinking_list, None),
        (variable_set_in_a_step, None),
        (changing_argument, None),
        (lost_class, None),
        (undo_and_retry, ConnectionError),
        (errors_raised_later, ConnectionError("down")),
    ],
)
def test_a_mistake_is_exposed(handler, error):
    straight, *interrupted = outcomes(handler, error=error).values()
    assert straight == ORDERS or handler is lost_class
    assert any(it != ORDERS for it in interrupted)


# -- failures -------------------------------------------------------------------------------------


@pytest.mark.full
def test_an_error_fails_the_rehearsal_after_the_retries_and_is_its_cause():
    def handler(task):
        record(task.attempt)
        raise KeyError("order")

    with pytest.raises(RehearsalFailed, match="has failed: KeyError") as raised:
        first(handler).run()
    assert ledger == [1, 2, 3, 4]
    assert (raised.value.outcome, type(raised.value.__cause__)) == ("failed", KeyError)
    assert raised.value.__notes__ == ["In the rehearsal without an interruption."]


@pytest.mark.full
def test_a_result_without_a_json_form_fails_it():
    with pytest.raises(RehearsalFailed, match="has failed"):
        first(lambda _: object()).run()


@pytest.mark.full
def test_polling_a_stored_step_is_stuck():
    def handler(task):
        if task.step("status", lambda: "pending") != "ready":
            raise mesh.Snooze(60)

    with pytest.raises(RehearsalFailed, match="is stuck: it has snoozed"):
        first(handler).run()


@pytest.mark.full
@pytest.mark.parametrize("is_async", [False, True])
def test_a_hanging_handler_is_stuck(is_async):
    never = threading.Event()

    async def hang(_):
        await anyio.sleep_forever()

    with pytest.raises(RehearsalFailed, match="within the timeout") as raised:
        first(hang if is_async else lambda _: never.wait(), timeout=0.5).run()
    never.set()
    assert raised.value.outcome == "stuck"


@pytest.mark.full
def test_a_flag_fails_it_unless_it_is_accepted():
    def handler(task):
        for order in unpaid():
            task.step(f"pay {order}", record, order)

    failures = [it for it in outcomes(handler).values() if it != ORDERS]
    assert {it.outcome for it in failures} == {"flagged"}
    for allowed in (True, ["steps_mixed"]):
        assert all(it == ORDERS for it in outcomes(handler, allow_flags=allowed).values())


# -- waits ----------------------------------------------------------------------------------------


@pytest.mark.full
def test_sleeps_and_timeouts_pass_and_messages_are_taken_once():
    def handler(task):
        while (order := task.receive(timeout="30d")) is not None:
            task.sleep("365d")
            task.step(f"pay {order}", record, order)

    assert list(outcomes(handler, messages=ORDERS).values()) == [ORDERS] * 5


@pytest.mark.full
def test_many_sleeps_in_a_row_are_not_stuck():
    def handler(task):
        for _ in range(25):
            task.sleep("1d")
        return task.confirm("Go on?", timeout="1h")

    assert first(handler).run() is True


@pytest.mark.full
def test_the_shorter_of_two_waits_ends_first():
    async def handler(task):
        async def pay_after(order, duration):
            await task.step(f"wait for {order}", task.sleep, duration)
            await task.step(f"pay {order}", record, order)

        await asyncio.gather(pay_after("C", "3d"), pay_after("A", "1d"), pay_after("B", "2d"))

    assert list(outcomes(handler, limit=3).values()) == [ORDERS] * 4


@pytest.mark.full
def test_the_children_of_a_map_may_sleep_ask_and_be_retried():
    def child(task):
        task.sleep("7d")
        if task.confirm(f"Pay {task.input}?") and task.attempt < 5:
            raise ConnectionError
        return task.input

    rehearsal = first(lambda task: task.map("pay", ORDERS, under="/Pay"), workers={"/Pay": child})
    assert rehearsal.run() == ORDERS


@pytest.mark.full
def test_a_failed_child_fails_it():
    workers = {"/Pay": lambda _: 1 / 0}
    with pytest.raises(RehearsalFailed, match=r"has failed: .*ZeroDivisionError"):
        first(lambda task: task.map("pay", ["A"], under="/Pay"), workers=workers).run()


@pytest.mark.full
@pytest.mark.parametrize(
    ("messages", "failure"),
    [([], "is stuck: it waits for a message"), ([1, 2], "is flagged: unread_message")],
)
def test_too_few_or_too_many_messages_fail_it(messages, failure):
    with pytest.raises(RehearsalFailed, match=failure):
        first(lambda task: task.receive(), messages=messages).run()


# -- options --------------------------------------------------------------------------------------


@pytest.mark.full
def test_answers_come_from_a_function_even_in_a_coding_agents_task(monkeypatch):
    monkeypatch.setenv("CLAUDECODE", "1")
    monkeypatch.setenv("MESH_TASK_ID", "2rjwtuuc")

    def handler(task):
        approved = [it for it in ORDERS if task.confirm(f"Pay {it}?", approver=True)]
        return [task.title, approved, task.ask("Why?")]

    answers = {"Pay A?": "no", "Pay B?": "yes", "Pay C?": "no", "Why?": "Because"}
    assert first(handler, title="Week 3", answer=answers.get).run() == ["Week 3", ["B"], "Because"]
    with pytest.raises(mesh.UsageError, match="invalid answer to 'Pay A"):
        first(handler, answer={}.get).run()


@pytest.mark.full
def test_the_children_of_a_map_are_served_once():
    async def handler(task):
        assert await task.map("pay", ORDERS, under="/Shop/Payments") == ORDERS

    found = outcomes(handler, workers={"/Shop/Payments": lambda task: record(task.input)})
    assert [sorted(it) for it in found.values()] == [ORDERS] * 3


@pytest.mark.full
def test_a_sample_says_that_it_is_one(monkeypatch):
    def handler(task):
        for number in range(5):
            task.step(f"pay {number}", record, number)

    assert len(outcomes(handler, limit=6)) == 7
    assert list(outcomes(handler, limit=2))[1:] == [
        "rehearsal stopped before step 3 ('pay 2'), in a sample of 2 of 6 points",
        "rehearsal stopped before its result, in a sample of 2 of 6 points",
    ]
    monkeypatch.setattr(mesh.testing.rehearsal, "POINTS_MAX", 1)
    with pytest.warns(UserWarning, match="a sample of 1 of 6 points"):
        outcomes(handler)


@pytest.mark.parametrize(
    "options",
    [
        {"limit": 0},
        {"error": "down"},
        {"error": UnicodeDecodeError},
        {"timeout": "soon"},
        {"messages": "paid"},
    ],
    ids=str,
)
def test_a_bad_option_is_refused_at_once(options):
    with pytest.raises(mesh.UsageError):
        rehearsals(refund, **options)


def test_a_rehearsal_that_is_not_run_is_refused():
    with pytest.raises(mesh.UsageError, match="has not been run"):
        list(rehearsals(refund))


# -- surroundings ---------------------------------------------------------------------------------


@pytest.mark.full
def test_an_async_test_rehearses_in_its_own_event_loop():
    async def test():
        for rehearsal in rehearsals(in_a_task_group):
            ledger.clear()
            with pytest.raises(mesh.UsageError, match="would block"):
                rehearsal.run()
            await rehearsal.run_async()
            assert sorted(ledger) == ORDERS, rehearsal

    trio.run(test)


@pytest.mark.full
def test_all_rehearsals_share_an_event_loop():
    loops = set()

    async def handler(_):
        loops.add(asyncio.get_running_loop())

    assert len(outcomes(handler)) == 2
    assert [loop.is_closed() for loop in loops] == [True]


@pytest.mark.full
def test_a_rehearsal_opens_no_network_socket(monkeypatch):
    families = set()
    create = socket.socket.__init__

    def noting(self, *args, **options):
        create(self, *args, **options)
        families.add(self.family)

    monkeypatch.setattr(socket.socket, "__init__", noting)
    assert first(refund).run() == 30
    assert families == {socket.AF_UNIX}
