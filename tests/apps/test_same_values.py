"""Two values are the same only if their details are, and details never make a value too large."""

import asyncio
from dataclasses import dataclass
from decimal import Decimal
from random import Random
from typing import Any

import pytest
from pydantic import BaseModel, create_model

import mesh
from mesh.api.sdk.typed.converter import Converter, Role
from mesh.core.json_values import DETAILS_PIECE_BYTES
from tests.apps.shop import open_shop

pytestmark = pytest.mark.integration


@dataclass
class Charge:
    cents: int


@dataclass
class Refund:
    cents: int


class Quote(BaseModel):
    cents: int
    _discount: int = 0


CHARGE, REFUND = Charge(500), Refund(500)


@pytest.fixture
def book(shop):
    @shop.app.handler(retries=0)
    def book(task: mesh.BlockingTask, entry: Charge | Refund) -> str:
        shop.booked.append(entry)
        return type(entry).__name__

    shop.booked = []
    return book


def ended(shop, task):
    shop.until(lambda: shop.stage(task) in {"done", "failed", "needs_answer"})
    return shop.stage(task)


# -- keys ---------------------------------------------------------------------------------------


def test_a_key_refuses_an_input_with_other_details(shop, book):
    task = book.submit(shop.m, CHARGE, key="a")

    assert book.submit(shop.m, Charge(500), key="a") == task
    with pytest.raises(mesh.Conflict, match="another input"):
        book.submit(shop.m, REFUND, key="a")
    assert book.submit_many(shop.m, [REFUND, CHARGE], key="a")[0] != task


@pytest.mark.parametrize("order", [1, -1])
def test_a_text_is_not_the_decimal_that_it_spells(shop, order):
    pay = mesh.Handler[dict[str, Any], None](shop.app, "pay")
    first, second = [{"price": "9.50"}, {"price": Decimal("9.50")}][::order]

    task = pay.submit(shop.m, first | {"count": 1}, key="a")
    assert pay.submit(shop.m, {"count": 1} | first, key="a") == task
    with pytest.raises(mesh.Conflict):
        pay.submit(shop.m, second | {"count": 1}, key="a")


def test_each_of_many_inputs_finds_its_own_task(shop, book):
    dice = Random(1)
    known = {"Charge": [], "Refund": []}
    for _ in range(12):
        entries = [dice.choice((CHARGE, REFUND)) for _ in range(dice.randint(1, 6))]
        tasks = book.submit_many(shop.m, entries, key="march")
        for name, earlier in known.items():
            own = [it for it, entry in zip(tasks, entries, strict=True) if name in repr(entry)]
            assert own[: len(earlier)] == earlier[: len(own)]
            known[name] = max(own, earlier, key=len)
    shop.serve()

    results = book.map(shop.m, [REFUND, CHARGE, REFUND], key="march")
    assert results == ["Refund", "Charge", "Refund"]
    for name, tasks in known.items():
        assert [book.result(shop.m, task) for task in tasks] == [name] * len(tasks)
    assert len(shop.booked) == sum(map(len, known.values()))


def test_a_map_that_waits_for_room_gives_each_input_one_task(shop, book):
    shop.m.ask("update", node=shop.app.swarm(shop.m), set=[["tasks_max", 2]])
    shop.serve()
    entries = [CHARGE, REFUND] * 3

    assert book.map(shop.m, entries, key="a") == ["Charge", "Refund"] * 3
    assert book.map(shop.m, entries[::-1], key="a") == ["Refund", "Charge"] * 3
    assert len(shop.booked) == 6


def test_a_task_from_another_program_is_found_although_it_has_no_details(shop):
    pay = mesh.Handler[dict[str, Any], None](shop.app, "pay")
    under = shop.app.swarm(shop.m)
    task = shop.m.ask("create", title="a", under=under, key="pay a", input='{"price": "9.50"}')

    assert pay.submit(shop.m, {"price": Decimal("9.50")}, key="a") == task["id"]


# -- steps --------------------------------------------------------------------------------------


@pytest.mark.parametrize("way", ["step", "error", "outer step", "run", "submit"])
def test_a_later_run_does_not_get_what_was_stored_for_another_class(shop, book, way):
    calls = []

    def post(entry):
        calls.append(entry)
        if way == "error":
            raise ConnectionError
        if way == "outer step":
            task = mesh.current_task()
            task.step("inner", lambda: None)
            task.sleep("1m")

    @shop.app.handler(retries=0)
    def settle(task: mesh.BlockingTask) -> None:
        entry = CHARGE if task.attempt == 1 else REFUND
        if way in {"run", "submit"}:
            getattr(book, way)(task, entry)
        else:
            try:
                task.step("post", post, entry)
            except ConnectionError:
                task.step("note", lambda: None)
        task.sleep("1m")

    shop.serve(linger=0)
    assert "stored with other arguments" in str(shop.failure_of(settle.submit(shop.m, None)))
    assert [*calls, *shop.booked] == [CHARGE]


def test_parallel_calls_get_the_results_of_their_own_classes(shop):
    calls = []

    @mesh.step
    async def post(entry: Charge | Refund) -> str:
        calls.append(entry)
        return type(entry).__name__

    async def branch(entry):
        return await post(entry)

    @shop.app.handler(retries=0)
    async def settle(task: mesh.Task) -> list[str]:
        entries = [CHARGE, REFUND] if task.attempt == 1 else [REFUND, CHARGE]
        results = await asyncio.gather(*map(branch, entries))
        await task.sleep("1m")
        return results

    shop.serve(linger=0)
    assert settle.run(shop.m, None) == ["Refund", "Charge"]
    assert calls == [CHARGE, REFUND]


def test_a_once_step_asks_before_it_takes_a_refund_for_the_charge(shop):
    calls = []

    @mesh.step(once=True, name="post {entry.cents}")
    def post(entry: Charge | Refund) -> None:
        calls.append(entry)

    @shop.app.handler(retries=0)
    def settle(task: mesh.BlockingTask) -> None:
        post(CHARGE)
        post(REFUND)

    shop.serve()
    task = settle.submit(shop.m, None)
    assert ended(shop, task) == "needs_answer"
    assert "other arguments" in shop.m.questions(under=task)[0]["text"]
    assert calls == [CHARGE]


def test_a_childs_counterpart_has_the_details_of_its_input(shop):
    calls = []
    entries = [CHARGE, REFUND]

    @mesh.step(once=True, name="post {kind}")
    def post(kind: str) -> None:
        calls.append(kind)

    @shop.app.handler(retries=0)
    def book(task: mesh.BlockingTask, entry: Charge | Refund) -> None:
        post(type(entry).__name__)

    @shop.app.handler(retries=0)
    def settle(task: mesh.BlockingTask) -> None:
        book.map(task, entries)

    shop.serve()
    task = settle.submit(shop.m, None)
    assert ended(shop, task) == "done"
    entries.remove(CHARGE)
    shop.m.reopen(task)
    shop.until(lambda: shop.m.questions() or len(calls) > 2)
    assert sorted(calls) == ["Charge", "Refund"]


def test_a_result_with_a_private_attribute_is_paid_once_and_waits_for_a_person(shop):
    calls = []

    @mesh.step
    def quote() -> Quote:
        calls.append(made := Quote(cents=1_000))
        made._discount = 300
        return made

    @shop.app.handler
    def charge(task: mesh.BlockingTask) -> int:
        return quote().cents

    shop.serve()
    task = charge.submit(shop.m, None)
    assert ended(shop, task) == "needs_answer"
    (question,) = shop.m.questions(under=task)
    assert "_discount" in question["text"]
    assert (len(calls), shop.m.show(task)["step_count"]) == (1, 1)


# -- long details -------------------------------------------------------------------------------

Sparse = create_model("Sparse", **{f"f{n}": (int | None, None) for n in range(20)})


@pytest.mark.full
def test_long_details_reach_another_node_with_an_input_a_step_and_a_result():
    dice = Random(1)
    rows = [Sparse(**{f"f{n}": 1 for n in range(20) if dice.random() < 0.5}) for _ in range(12_000)]
    details = Converter(list[Sparse], Role.INPUT).pack(rows, "it").details
    assert len(details) > 4 * DETAILS_PIECE_BYTES
    seen = []

    with open_shop("a", "b") as shop:

        @mesh.step(once=True, name="fetch {page}")
        def fetch(page: int) -> list[Sparse]:
            return rows

        @shop.app.handler(retries=0)
        def sync(task: mesh.BlockingTask, given: list[Sparse]) -> list[Sparse]:
            seen.extend((given, fetch(1)))
            task.sleep("1m")
            return given

        shop.serve(nodes=["b"], linger=0)
        seen.append(sync.run(shop.m, rows, key="a"))

    set_fields = [row.model_fields_set for row in rows]
    assert [[row.model_fields_set for row in it] == set_fields for it in seen] == [True] * 5
