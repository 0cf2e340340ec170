"""`once` steps in children whose maker runs again with other inputs, without a fresh start."""

import pytest

import mesh
from tests.once.shop import open_shop

pytestmark = [pytest.mark.full, pytest.mark.integration]


class Payroll:
    """Each run of it reads its orders from `orders_on(node)`, in a step if *is_listed*."""

    def __init__(self, shop, orders_on, way="map", *, name="pay {person}", is_listed=False):
        self.shop = shop
        self.ledger = []
        self.runs = []

        @mesh.step(once=True)
        def pay(person: str) -> str:
            self.ledger.append(person)
            return f"receipt of {person}"

        def app_on(node):
            app = mesh.App("Shop")

            @app.handler
            def salary(task: mesh.BlockingTask, order: list) -> str:
                receipt = task.step(name.format(person=order[0]), pay, order[0])
                task.sleep(60)
                return receipt

            @app.handler
            def payroll(task: mesh.BlockingTask) -> None:
                self.runs.append(node)
                orders = (
                    task.step("list", lambda: orders_on(node)) if is_listed else orders_on(node)
                )
                if way == "map":
                    salary.map(task, orders)
                else:
                    for order in orders:
                        getattr(salary, way)(task, order)

            return app, payroll

        self._app_on = app_on

    def serve(self, node):
        async def program(m):
            await self._app_on(node)[0].serve(m, jobs=4)

        self.shop.cluster.start(node, program)
        self.shop.sleep(1)

    def submit(self, node):
        return self.shop.on(node, lambda m: self._app_on(node)[1].submit(m, None, key="March"))

    def decline_all(self):
        self.shop.sleep(200)
        asked = self.shop.questions()
        for _ in asked:
            self.shop.answer("no")
        return [it["text"] for it in asked]


def resumed_with(shop, first, second, way="map", **options):
    """Return a payroll whose machine has died while it awaited its children."""
    run = Payroll(shop, lambda _: first if len(run.runs) == 1 else second, way, **options)
    run.serve("p")
    run.task = run.submit("p")
    shop.until(lambda: run.ledger)
    shop.sleep(5)
    shop.cluster.kill("p")
    shop.cluster.restart("p")
    shop.until(lambda: len(run.runs) > 1)
    return run


@pytest.mark.parametrize("way", ["map", "run"])
def test_a_resumed_run_with_a_changed_input_does_not_pay_again(way):
    with open_shop() as shop:
        run = resumed_with(shop, [["al", "9:00"], ["bo"]], [["al", "9:01"], ["bo"]], way)
        [asked] = run.decline_all()
        shop.result(run.task)

    assert "'pay al' a second time" in asked
    assert sorted(run.ledger) == ["al", "bo"]


@pytest.mark.parametrize("second", ["ab", "b", "abc", "ba"])
def test_a_list_that_only_shrinks_or_grows_causes_no_question(second):
    with open_shop() as shop:
        run = resumed_with(shop, [["a"], ["b"]], [[it] for it in second], name="pay")
        assert run.decline_all() == []
        shop.result(run.task)

    assert sorted(run.ledger) == sorted({"a", "b", *second})


@pytest.mark.parametrize(
    ("way", "on_q"),
    [
        ("map", [["al", 2], ["bo", 2]]),
        ("submit", [["al", 2], ["bo", 2]]),
        ("submit", [["bo"], ["al"]]),
    ],
)
def test_two_sides_of_a_split_that_list_other_inputs_pay_once(way, on_q):
    with open_shop("pq") as shop:
        orders = {"p": [["al"], ["bo"]], "q": on_q}
        run = Payroll(shop, orders.get, way, is_listed=True)
        for node in "pq":
            run.serve(node)
        shop.regroup("p", "q")
        [task] = {run.submit(node) for node in "pq"}
        shop.until(lambda: len(run.ledger) == 2 and set(run.runs) == {"p", "q"})
        shop.regroup("pq")
        asked = run.decline_all()
        shop.result(task)

    assert sorted(run.ledger) == ["al", "bo"]
    # If the side that has paid finishes the task, the other side's children end with it.
    assert len(asked) == 2 or (way == "map" and not asked)
