"""A run that leaves an earlier run's path asks before it pays in another way."""

import asyncio

import pytest

import mesh
from tests.once.shop import Declined, open_shop, serve_app, serve_async

pytestmark = [pytest.mark.full, pytest.mark.integration]


@pytest.fixture
def shop():
    with open_shop() as opened:
        yield opened


class Till:
    """The card is declined at first, and a voucher is its fallback."""

    def __init__(self, voucher_error=None):
        self.ledger = []
        self.is_declined = True

        @mesh.step(once=True, name="card {order}", no_effect=Declined)
        def card(order: str) -> str:
            if self.is_declined:
                raise Declined
            self.ledger.append("card")
            return "card"

        @mesh.step(once=True, name="voucher {order}")
        def voucher(order: str) -> str:
            self.ledger.append("voucher")
            if voucher_error:
                raise voucher_error
            return "voucher"

        self.card = card
        self.voucher = voucher

    def pay(self, order):
        try:
            return self.card(order)
        except Declined:
            return self.voucher(order)


def by_itself(shop, till):
    shop.serve(lambda task: till.pay(task.input))
    return shop.order()


def in_a_later_part(shop, till):
    shop.serve(lambda task: till.pay("A") if task.input == "later" else task.restart("later"))
    return shop.order()


def by_a_child(shop, till):
    app = mesh.App("Pay")

    @app.handler(retries=0)
    def checkout(task: mesh.BlockingTask, order: str) -> str:
        return till.pay(order)

    @app.handler(retries=0)
    def sell(task: mesh.BlockingTask, order: str) -> str:
        return checkout.run(task, order)

    serve_app(shop, app, jobs=2)
    return shop.on("p", lambda m: sell.submit(m, "A"))


@pytest.mark.parametrize("start", [by_itself, in_a_later_part, by_a_child])
@pytest.mark.parametrize(
    ("word", "stage", "paid"), [("no", "failed", []), ("repeat", "done", ["card"])]
)
def test_a_fresh_start_asks_before_the_card_follows_the_voucher(shop, start, word, stage, paid):
    till = Till()
    task = start(shop, till)
    assert shop.result(task) == "voucher"
    till.is_declined = False

    shop.ask("reopen", node=task)
    assert 'voucher(order="A"), which has taken effect' in shop.answer(word)

    shop.await_stage(task, stage)
    assert till.ledger == ["voucher", *paid]


def test_a_plain_redrive_asks_if_the_fallback_has_an_unknown_outcome(shop):
    till = Till(mesh.Fail("no reply"))
    task = by_itself(shop, till)
    shop.await_stage(task, "failed")
    till.is_declined = False

    shop.ask("redrive", node=task)

    assert "which has an unknown outcome" in shop.question()["text"]
    assert till.ledger == ["voucher"]


@pytest.mark.parametrize("options", [{"fresh": True}, {"from_step": "print"}, {}])
def test_a_call_after_those_of_the_earlier_run_needs_no_question(shop, options):
    def handler(task):
        task.step("first", till.voucher, "A")
        task.step("print", str)
        if till.is_declined:
            raise mesh.Fail("no printer")
        return till.card("A")

    till = Till()
    shop.serve(handler)
    task = shop.order()
    shop.await_stage(task, "failed")
    till.is_declined = False

    shop.on("p", lambda m: m.redrive(task, **options))
    if "fresh" in options:
        assert "a second time?" in shop.answer("no")

    assert shop.result(task) == "card"
    assert till.ledger == ["voucher", "card"]


def test_a_branch_asks_nothing_about_the_call_of_another_branch(shop):
    @mesh.step(once=True, name="pay {person}", no_effect=Declined)
    async def pay(person: str) -> None:
        if person == "bo" and not ledger:
            raise Declined
        await asyncio.sleep(1)
        ledger.append(person)
        if person == "al":
            raise mesh.Fail("no reply")

    async def handler(task):
        outcomes = await asyncio.gather(pay("bo"), pay("al"), return_exceptions=True)
        if outcomes[1] is not None:
            raise outcomes[1]

    ledger = []
    serve_async(shop, handler)
    task = shop.order()
    shop.await_stage(task, "failed")

    shop.ask("redrive", node=task)
    assert "Its outcome is unknown" in shop.answer("no")

    shop.result(task)
    assert ledger == ["al", "bo"]
