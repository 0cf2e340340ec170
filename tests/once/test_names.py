"""The name of a `once` call is the same in each run, and two calls never share a result."""

import itertools
import json
import subprocess
import sys
from contextlib import suppress
from datetime import date
from decimal import Decimal
from functools import partial

import pytest

import mesh
from tests.once.shop import open_shop
from tests.released.release import PEER, release_python

pytestmark = [pytest.mark.full, pytest.mark.integration]


@pytest.fixture
def shop():
    with open_shop() as opened:
        yield opened


class Order:
    def __init__(self, name):
        self.id = name


class Account:
    def __init__(self, name, ledger):
        self.id = name
        self.ledger = ledger

    @mesh.step(once=True, name="pay {order}")
    def pay(self, order: str) -> str:
        self.ledger.append(self.id)
        return f"receipt of {self.id}"


def payment(ledger, name):
    @mesh.step(once=True, name=name)
    def pay(order) -> None:
        ledger.append(order)

    return pay


@pytest.mark.parametrize("is_built", [False, True])
def test_a_name_with_an_object_waits_for_a_person_if_work_is_at_stake(shop, is_built):
    def handler(task):
        task.step("pack", int)
        order = Order(task.input)
        pay = payment(ledger, next(names))
        try:
            return task.step(f"pay {order}", pay, order) if is_built and not asked else pay(order)
        except Exception:  # noqa: BLE001 - as a careless fallback does
            return task.step("voucher", ledger.append, "voucher")

    ledger, asked = [], []
    names = itertools.chain(["pay {order}"], itertools.repeat("pay {order.id}"))
    task = shop.order(retries=0)
    shop.serve(handler)
    asked.append(shop.question()["text"])
    assert "differ" in asked[0] and ledger == []

    shop.answer("corrected")
    shop.result(task)
    assert [order.id for order in ledger] == ["A"]


@pytest.mark.parametrize(("has_hook", "stage"), [(False, "failed"), (True, "needs_answer")])
def test_a_name_with_an_object_fails_a_task_that_has_nothing_to_lose(shop, has_hook, stage):
    ledger = []
    app = mesh.App("Sales")

    @app.handler
    def sell(task: mesh.BlockingTask, order: str) -> None:
        with suppress(Exception):
            payment(ledger, "pay {order}")(Order(order))

    if has_hook:
        sell.on_failure(lambda task, order, failure: ledger.append("refund"))
    shop.cluster.start("p", app.serve)
    shop.await_stage(shop.on("p", lambda m: sell.submit(m, "A")), stage)
    assert ledger == []


def test_one_key_makes_one_task_whether_it_comes_alone_or_among_many(shop):
    refund = mesh.Handler[str, str](mesh.App("Sales"), "refund")
    with shop.cluster.connect("p") as m:
        alone = refund.submit(m, "A", key="May")
        first, second, other = refund.submit_many(m, ["A", "A", "B"], key="May")
        assert first == alone and len({first, second, other}) == 3

        many = refund.submit_many(m, ["A", "B"], key="June")
        assert refund.submit(m, "B", key="June") == many[1]
        assert refund.submit(m, "C", key="June") not in many


def test_values_with_a_stable_text_are_accepted(shop):
    ledger = []
    values = [17, "at 0x1f", None, Decimal("1.50"), date(2027, 1, 5), ("A", 1)]
    shop.serve(lambda _: list(map(payment(ledger, "pay {order}"), values)))
    shop.result(shop.order())
    assert ledger == values


@pytest.mark.parametrize(("word", "paid"), [("repeat", ["al", "bo"]), ("no", ["al"])])
def test_a_second_account_is_not_skipped_in_silence(shop, word, paid):
    def tool(name):
        return Account(name, ledger).pay("A")

    ledger = []
    shop.serve(lambda task: [task.step(f"tool {name}", tool, name) for name in ("al", "bo")])
    task = shop.order()
    asked = shop.answer(word)
    assert 'self=Account(id="al")' in asked
    assert 'another function or object: pay(self=Account(id="bo"), order="A")' in asked
    assert (shop.result(task)[-1], ledger) == (f"receipt of {paid[-1]}", paid)


def test_a_second_account_is_not_skipped_after_the_first_was_paid_in_an_earlier_run(shop):
    def handler(task):
        for name in ("al", "bo"):
            task.step(f"tool {name}", lambda it: Account(it, ledger).pay("A"), name)
            task.sleep(20, name=f"after {name}")

    ledger = []
    shop.serve(handler, linger=0)
    task = shop.order()
    assert "another function or object" in shop.answer("repeat")
    shop.result(task)
    assert ledger == ["al", "bo"]


def test_a_refund_does_not_get_the_result_of_its_charge(shop):
    def declared(function):
        return mesh.step(once=True, name="book {order}")(function)

    @declared
    def charge(order: str) -> None:
        ledger.append(30)

    @declared
    def refund(order: str) -> None:
        ledger.append(-30)

    ledger = []
    shop.serve(lambda task: [charge(task.input), refund(task.input)])
    task = shop.order()
    assert "another function or object" in shop.answer("repeat")
    shop.result(task)
    assert ledger == [30, -30]


def test_the_same_call_twice_in_a_run_is_made_once_without_a_question(shop):
    ledger = []
    pay = partial(Account("al", ledger).pay, "A")
    shop.serve(lambda _: [pay(), pay()])
    assert shop.result(shop.order()) == ["receipt of al"] * 2
    assert ledger == ["al"]


PROGRAM = """
import json, sys
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum

import mesh

IS_NEW = sys.argv[2] == "new"
bank = []

@dataclass
class Order:
    id: int

class Row:
    id = 17

class Plan(Enum):
    GOLD = 1

def step(old, new=None):
    @mesh.step(once=True, name=new if new and IS_NEW else old)
    def pay(order) -> None:
        bank.append(mesh.current_task().title)
        if "lost" in bank[-1]:
            raise ConnectionError
    return pay

class Account:
    @mesh.step(once=True, name="pay {order}")
    def pay(self, order: int) -> None:
        bank.append(mesh.current_task().title)

FORMS = {
    "text": lambda _: step("pay {order}")("A-17"),
    "values": lambda _: step("pay {order}")((17, date(2027, 1, 5), Decimal("1.50"), Plan.GOLD)),
    "format": lambda _: step("pay {order:05d}")(17),
    "attribute": lambda _: [step("pay {order.id}")(it) for it in (Row(), Order(18))],
    "built": lambda task: task.step("pay 17", step("pay {order}"), 17),
    "method": lambda _: Account().pay(17),
    "dataclass": lambda _: step("pay {order}", "pay {order.id}")(Order(17)),
    "dictionary": lambda _: step("pay {order}", "pay {order[id]}")({"id": 17}),
    "address": lambda _: step("pay {order}", "pay {order.id}")(Row()),
    "lost text": lambda _: step("pay {order}")("A-17"),
    "lost dataclass": lambda _: step("pay {order}", "pay {order.id}")(Order(17)),
    "lost address": lambda _: step("pay {order}", "pay {order.id}")(Row()),
    "uncorrected": lambda _: step("pay {order}")(Order(17)),
}

def handler(task):
    FORMS[task.title](task)
    task.receive()

if __name__ == "__main__":
    with mesh.init(home=sys.argv[1]) as m:
        tasks = {name: m.create(name, key=name) for name in FORMS}
        for task in tasks.values() if IS_NEW else ():
            m.send(task, "go on")
        for question in m.questions() if IS_NEW else ():
            m.answer(question, "no")
        m.serve(handler, under="/", replay=True, until_empty=True)
        unfinished = [name for name, task in tasks.items() if m.show(task).stage != "done"]
        print(json.dumps([bank, unfinished, len(m.questions())]))
"""


def test_a_payment_that_the_last_release_has_begun_is_not_repeated_whatever_its_name(tmp_path):
    program = tmp_path / "refund.py"
    program.write_text(PROGRAM)
    paid, begun, _ = json.loads(release_python(program, tmp_path / "home", "old", release=PEER))
    assert sorted(paid) == sorted([*begun, "attribute"])

    after = subprocess.check_output([sys.executable, program, tmp_path / "home", "new"], text=True)
    assert json.loads(after) == [
        [],
        ["address", "lost dataclass", "lost address", "uncorrected"],
        4,
    ]
