"""`once` steps in the tasks that the mesh derives again after a fresh start."""

import pytest

import mesh
from mesh.core.step_keys import once_key
from mesh.worknode.tickets.counterparts import Counterparts
from tests.once.shop import Bank, open_shop, serve_app

pytestmark = [pytest.mark.full, pytest.mark.integration]


@pytest.fixture
def shop():
    with open_shop() as opened:
        yield opened


class Payroll:
    """Its run fails at the end until `is_mended`. *name* is that of the `once` step."""

    def __init__(self, shop, way="map", *, name="pay {person}", tenant=None):
        self.shop = shop
        self.ledger = []
        self.people = ["al", "bo"]
        self.amount = 1
        self.failing = set()
        self.is_mended = False
        app = mesh.App("Pay")

        @mesh.step(once=True)
        def pay(person: str, amount: int) -> str:
            self.ledger.append(person)
            return f"receipt of {person}"

        @app.handler(retries=0)
        def salary(task: mesh.BlockingTask, order: list) -> str:
            if order[0] in self.failing:
                raise mesh.Fail("no account")
            return task.step(name.format(person=order[0]), pay, *order)

        @app.handler(retries=0)
        def office(task: mesh.BlockingTask, order: list) -> str:
            return salary.run(task, order)

        @app.handler(retries=0)
        def payroll(task: mesh.BlockingTask) -> list:
            orders = task.step("list", lambda: [[it, self.amount] for it in self.people])
            if way == "submit":
                done = [salary.submit(task, it) for it in orders]
            else:
                done = (salary if way == "map" else office).map(task, orders)
            if not self.is_mended:
                raise mesh.Fail("no printer")
            return done

        if tenant:
            shop.on("p", lambda m: m.set_tenants(app.swarm(m), running=2))
        serve_app(shop, app, jobs=3)
        self.submit = lambda: shop.on("p", lambda m: payroll.submit(m, None, tenant=tenant))

    def fail(self):
        self.task = self.submit()
        self.shop.await_stage(self.task, "failed")
        self.shop.sleep(5)
        self.is_mended = True

    def redrive(self, **options):
        self.shop.ask("redrive", node=self.task, **options or {"fresh": True})
        self.shop.sleep(15)
        return [it["text"] for it in self.shop.questions()]


@pytest.mark.parametrize("way", ["map", "submit", "grandchildren"])
@pytest.mark.parametrize("name", ["pay {person}", "pay"])
def test_each_paid_child_is_asked_about_once_and_a_new_one_is_not(shop, way, name):
    run = Payroll(shop, way, name=name)
    run.fail()
    assert not shop.questions()
    run.people = ["bo", "al", "cy"]

    asked = run.redrive()
    assert len(asked) == 2
    assert all("with the same arguments" in it for it in asked)
    for _ in asked:
        shop.answer("no")
    result = shop.result(run.task)

    assert sorted(run.ledger) == ["al", "bo", "cy"]
    assert way == "submit" or result == [f"receipt of {it}" for it in run.people]


@pytest.mark.parametrize("way", ["map", "grandchildren"])
def test_a_child_whose_input_has_changed_is_found_by_the_name_of_its_step(shop, way):
    run = Payroll(shop, way)
    run.fail()
    run.amount = 2

    assert ["with other arguments" in it for it in run.redrive()] == [True, True]
    for question in shop.questions():
        word = "repeat" if "pay al" in question["text"] else "no"
        shop.on("p", lambda m, it=question, word=word: m.answer(it, word))
    shop.result(run.task)

    assert sorted(run.ledger) == ["al", "al", "bo"]


def test_a_repeat_for_one_child_does_not_cover_another(shop):
    """Each `submit` comes alone, so the first new child cannot tell which inputs will return."""
    run = Payroll(shop, "submit", name="pay")
    run.people = ["al"]
    run.fail()
    run.people = ["cy", "al"]
    run.redrive()
    for question in shop.questions():
        if "other arguments" in question["text"]:
            shop.on("p", lambda m, it=question: m.answer(it, "repeat"))
    shop.sleep(15)

    assert sorted(run.ledger) == ["al", "cy"]
    assert "the same arguments" in shop.question()["text"]


def test_an_earlier_child_that_is_redriven_finds_the_ticket_of_the_later_one(shop):
    run = Payroll(shop)
    run.failing = {"bo"}
    run.fail()
    run.failing = set()
    run.redrive()
    shop.answer("no")
    shop.result(run.task)

    shop.ask("redrive")
    assert "pay bo" in shop.question()["text"]
    assert sorted(run.ledger) == ["al", "bo"]


def test_counterparts_outlast_a_pruning_in_a_tenant(shop):
    run = Payroll(shop, tenant="acme")
    run.fail()
    shop.sleep("2m")
    shop.ask("prune", older_than="1m", yes=True)
    shop.sleep(20)

    assert len(run.redrive()) == 2
    assert len(run.ledger) == 2


def test_a_plain_redrive_and_another_task_ask_nothing(shop):
    run = Payroll(shop, name="pay")
    run.fail()
    assert run.redrive(fresh=False) == []
    shop.result(run.task)
    shop.result(run.submit())

    assert sorted(run.ledger) == ["al", "al", "bo", "bo"]


def test_the_children_of_each_part_pay_without_a_question(shop):
    ledger = []
    app = mesh.App("Rent")

    @mesh.step(once=True, name="rent {flat}")
    def collect(flat: str) -> None:
        ledger.append(flat)

    @app.handler
    def rent(task: mesh.BlockingTask, flat: str) -> None:
        collect(flat)

    @app.handler
    def year(task: mesh.BlockingTask, month: int) -> None:
        rent.run(task, "3b")
        if month < 3:
            task.restart(month + 1)

    serve_app(shop, app)
    shop.result(shop.on("p", lambda m: year.submit(m, 1)))
    assert ledger == ["3b"] * 3


def test_the_hook_of_a_new_child_asks_before_a_second_refund_also_after_a_pruning(shop):
    ledger = []
    app = mesh.App("Sales")

    @mesh.step(once=True, name="order {order}")
    def book(order: str, amount: int) -> None:
        ledger.append(amount)

    @app.handler(retries=0)
    def sell(task: mesh.BlockingTask, order: str) -> None:
        book(order, 30)
        raise mesh.Fail("out of stock")

    @sell.on_failure
    def undo(task: mesh.BlockingTask, order: str, failure: mesh.Failure) -> None:
        book(order, -30)

    @app.handler(retries=0)
    def basket(task: mesh.BlockingTask, order: str) -> None:
        sell.run(task, order)

    serve_app(shop, app, jobs=2)
    task = shop.on("p", lambda m: basket.submit(m, "A"))
    shop.until(lambda: ledger == [30, -30])
    shop.sleep("2m")
    shop.ask("prune", older_than="1m", yes=True)
    shop.sleep(20)
    shop.ask("redrive", node=task, fresh=True)

    assert "amount=30" in shop.answer("no")
    assert "amount=-30" in shop.answer("no")
    shop.sleep(30)
    assert ledger == [30, -30]


def test_a_fresh_redrive_says_how_many_calls_it_may_ask_about(shop, caplog):
    run = Payroll(shop, "grandchildren")
    run.fail()
    shop.ask("redrive", node=run.task, fresh=True)
    assert "calls that have been made: 2." in caplog.text


def test_the_children_of_earlier_parts_are_asked_about_after_a_reopening(shop):
    ledger = []
    app = mesh.App("Rent")

    @mesh.step(once=True, name="rent {month}")
    def collect(month: int) -> None:
        ledger.append(month)

    @app.handler
    def rent(task: mesh.BlockingTask, month: int) -> None:
        collect(month)

    @app.handler
    def year(task: mesh.BlockingTask, month: int) -> None:
        rent.run(task, month)
        if month < last:
            task.restart(month + 1)

    last = 2
    serve_app(shop, app)
    task = shop.on("p", lambda m: year.submit(m, 1))
    shop.result(task)
    last = 3
    shop.ask("reopen", node=task)

    assert "rent 1" in shop.answer("no")
    assert "rent 2" in shop.answer("no")
    shop.result(task)
    assert ledger == [1, 2, 3]


def test_a_late_result_of_an_earlier_child_closes_the_question_of_the_later_one(shop):
    bank = Bank(after_s=150)
    app = mesh.App("Pay")

    @app.handler
    def salary(task: mesh.BlockingTask, person: str) -> None:
        bank.pay(person, 1)

    @app.handler(retries=0)
    def payroll(task: mesh.BlockingTask) -> None:
        salary.submit(task, "al")

    serve_app(shop, app, jobs=3)
    task = shop.on("p", lambda m: payroll.submit(m, None))
    shop.until(lambda: bank.ledger)
    shop.ask("reopen", node=task)

    assert "outcome is unknown" in shop.question()["text"]
    shop.until(lambda: ["second time" in it["text"] for it in shop.questions()] == [True], every=5)
    assert bank.count("al") == 1


def test_what_a_node_remembers_of_counterparts_is_what_it_would_find_anew(shop):
    async def compare(node):
        known = node.services.get(Counterparts)
        step = once_key("pay al")
        found = 0
        for task in list(node.replica.store.origins):
            fresh = Counterparts().with_tickets(node.replica, task, step)
            assert known.with_tickets(node.replica, task, step) == fresh
            found += len(fresh)
        return found

    run = Payroll(shop, "grandchildren")
    run.people = ["al"]
    run.fail()
    run.amount = 2
    run.redrive()
    assert shop.cluster._thread("p").call(compare) == 1
    shop.answer("repeat")
    shop.result(run.task)
    assert shop.cluster._thread("p").call(compare) == 2
