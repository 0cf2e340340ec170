"""A typed value keeps its class, zone and set fields on each way that it can take."""

import json
import sys
from dataclasses import dataclass
from datetime import datetime
from random import Random
from zoneinfo import ZoneInfo

import pytest
from pydantic import BaseModel

import mesh
from tests.mesh.api.sdk.typed.drawn import portrait

pytestmark = pytest.mark.integration


@dataclass
class Charge:
    cents: int


@dataclass
class Refund:
    cents: int


class Entry(BaseModel):
    what: Charge | Refund
    at: datetime
    email: str | None = None


NINE = datetime(2027, 3, 27, 9, tzinfo=ZoneInfo("Europe/Berlin"))
ENTRY = Entry(what=Refund(30), at=NINE)


def are_exact(values, count):
    return list(map(portrait, values)) == [portrait(ENTRY)] * count


@pytest.fixture
def echo(shop):
    @shop.app.handler(retries=0)
    def echo(task: mesh.BlockingTask, entry: Entry) -> Entry:
        shop.got.append(entry)
        return entry

    shop.got = []
    return echo


def test_each_call_of_a_session_keeps_a_value(shop, echo):
    shop.serve()
    [task] = echo.submit_many(shop.m, [ENTRY])
    results = [echo.run(shop.m, ENTRY), *echo.map(shop.m, [ENTRY]), echo.result(shop.m, task)]
    echo.schedule(shop.m, "* * * * *", ENTRY)
    shop.until(lambda: len(shop.got) == 4)

    assert are_exact([*results, *shop.got], 7)
    plain = {"what": {"cents": 30}, "at": "2027-03-27T09:00:00+01:00", "email": None}
    assert shop.m.result(task) == json.loads(shop.m.ask("values_input", node=task)) == plain


def test_children_a_replay_a_restart_and_on_failure_keep_a_value(shop, echo):
    @shop.app.handler(retries=0)
    def parent(task: mesh.BlockingTask, entry: Entry) -> None:
        shop.got.append(entry)
        if task.id != task.address:
            raise mesh.Fail("it has restarted")
        shop.got += [echo.run(task, entry), *echo.map(task, [entry], return_exceptions=True)]
        task.sleep("1m")
        task.restart(entry)

    @parent.on_failure
    def undo(task: mesh.BlockingTask, entry: Entry, failure: mesh.Failure) -> None:
        shop.got.append(entry)
        undone.append(failure.reason)

    undone = []
    shop.serve(linger=0)
    parent.submit(shop.m, ENTRY)
    shop.until(lambda: undone)

    # Three runs, two children with their results in two runs, and the hook.
    assert are_exact(shop.got, 3 + 2 + 4 + 1)


def test_a_result_that_is_stored_as_text_keeps_its_zone(shop):
    @shop.app.handler
    def opening(task: mesh.BlockingTask) -> str | datetime:
        return NINE

    shop.serve()
    assert portrait(opening.run(shop.m, None)) == portrait(NINE)


def test_a_payment_gives_its_result_to_a_later_call_of_its_name(shop):
    payments = []

    @mesh.step(once=True, name="pay {order}")
    def pay(order: int) -> Entry:
        payments.append(order)
        return ENTRY

    @shop.app.handler(retries=0)
    def sell(task: mesh.BlockingTask, order: int) -> bool:
        return are_exact([pay(order), pay(order)], 2)

    shop.serve()
    assert (sell.run(shop.m, 7), payments) == (True, [7])


def test_a_step_that_returns_another_value_waits_for_a_person_and_is_not_paid_again(shop):
    @dataclass
    class Wider(Charge):
        fee: int = 0

    calls = []

    def app_with(kind):
        app = mesh.App("Shop")

        @mesh.step
        def charge() -> kind:
            calls.append("charge")
            return {"cents": 30, "fee": 2}

        return app, app.handler(name="sell")(lambda task: charge())

    app, sell = app_with(Charge)
    task = sell.submit(shop.m, None)
    for _ in range(2):
        app.serve(shop.m, until_empty=True)
        [question] = shop.m.questions()
        assert "fee was 2" in question["text"]
        shop.m.answer(task, "go on")
    app_with(Wider)[0].serve(shop.m, until_empty=True)

    assert (shop.m.result(task), calls) == ({"cents": 30, "fee": 2}, ["charge"])


def test_a_result_of_another_class_completes_no_task(shop):
    @shop.app.handler
    def book(task: mesh.BlockingTask) -> Charge:
        return Refund(30)

    task = book.submit(shop.m, None)
    shop.app.serve(shop.m, until_empty=True)

    assert shop.stage(task) == "needs_answer"
    assert "a Refund is no Charge" in shop.m.questions()[0]["text"]


def test_a_type_that_cannot_arrive_is_refused_before_its_function_is_called(shop):
    calls = []

    def dice(task: mesh.BlockingTask) -> Random:
        calls.append("dice")

    with pytest.raises(mesh.UsageError, match="Random has no JSON form"):
        mesh.step(dice)
    task = shop.app.handler(dice).submit(shop.m, None)
    with pytest.raises(mesh.UsageError, match="Random has no JSON form"):
        shop.app.serve(shop.m, until_empty=True)
    with shop.m.claim(task) as run, pytest.raises(mesh.UsageError, match="Random has no JSON form"):
        run.step("dice", dice, run, returns=Random)

    assert calls == []


def test_any_json_value_is_a_type(shop):
    @mesh.step
    def wrap(value: mesh.JsonValue) -> dict[str, mesh.JsonValue]:
        return {"got": value}

    @shop.app.handler
    def echo(task: mesh.BlockingTask, value: "mesh.JsonValue") -> mesh.JsonValue | None:
        return wrap(value)

    shop.serve()
    assert echo.run(shop.m, [1, {"a": None}]) == {"got": [1, {"a": None}]}


DEFERRED = """
from dataclasses import dataclass

@mesh.step(once=True, name="pay {order.id}")
def pay(order: Order, bank: OnlyForTypeCheckers = None) -> list[Order]:
    return [order]

@app.handler
def sell(task: OnlyForTypeCheckers, order: Order) -> list[Order] | None:
    return pay(order)

def plain(task: OnlyForTypeCheckers) -> OnlyForTypeCheckers:
    return 1

@dataclass
class Order:
    id: int
    line: Line | None

@dataclass
class Line:
    sku: str
"""


@pytest.mark.parametrize("is_quoted", [True, False])
def test_an_annotation_may_name_what_is_not_defined_yet(shop, monkeypatch, is_quoted):
    program = type(sys)("deferred_program")
    monkeypatch.setitem(sys.modules, program.__name__, program)
    vars(program).update(mesh=mesh, app=shop.app)
    exec("from __future__ import annotations" * is_quoted + DEFERRED, vars(program))
    order = program.Order(7, program.Line("a"))
    swarm = shop.m.create("Plain", kind="swarm")
    tasks = program.sell.submit(shop.m, order), shop.m.create("One", under=swarm)

    shop.m.serve(program.plain, under=swarm, until_empty=True)
    shop.serve()

    assert (program.sell.result(shop.m, tasks[0]), shop.m.result(tasks[1])) == ([order], 1)
