"""`once` steps with redrives, restarts, `on_failure`, tenants, locks, `linger` and eviction."""

import asyncio
from types import SimpleNamespace

import pytest

import mesh
from mesh.replica.state.eviction import prepare_snapshot
from mesh.worknode.syntax.text import id_bytes
from tests.manual import page
from tests.once.shop import SWARM, Bank, Declined, open_shop, serve_app

pytestmark = [pytest.mark.full, pytest.mark.integration]


@pytest.fixture
def shop():
    with open_shop() as opened:
        yield opened


def failed_after_payment(shop, bank):
    failures = [mesh.Fail("out of stock")]

    def ship():
        if failures:
            raise failures.pop()

    def handler(task):
        task.step("assess", int)
        paid = bank.pay("A", 30)
        task.step("pack", int)
        task.step("ship", ship)
        return paid

    shop.serve(handler)
    task = shop.order()
    shop.await_stage(task, "failed")
    return task


@pytest.mark.parametrize("options", [{}, {"from_step": "pack"}], ids=str)
def test_a_redrive_that_keeps_the_step_asks_nothing(shop, options):
    bank = Bank()
    task = failed_after_payment(shop, bank)

    shop.on("p", lambda m: m.redrive(task, **options))

    assert shop.result(task) == {"paid": 30}
    assert bank.count() == 1


@pytest.mark.parametrize("is_known", [True, False])
def test_a_task_that_is_cancelled_and_resumed_keeps_its_ticket(shop, is_known):
    bank = Bank(after_s=10)
    bank.errors = [(True, None if is_known else TimeoutError())]
    shop.serve(lambda _: bank.pay("A", 30))
    task = shop.order()
    shop.until(lambda: bank.ledger)
    shop.ask("cancel", node=task)
    shop.sleep(30)

    shop.on("p", lambda m: m.redrive(task, resume=True))
    if not is_known:
        shop.answer("no")
        shop.answer('{"paid": 30}')

    assert shop.result(task) == {"paid": 30}
    assert bank.count() == 1


@pytest.mark.parametrize(("word", "payments"), [("no", 1), ("repeat", 2)])
@pytest.mark.parametrize(
    "options", [{"fresh": True}, {"from_step": "pay A"}, {"from_step": "assess"}], ids=str
)
def test_a_redrive_that_drops_the_step_asks_a_person(shop, options, word, payments):
    bank = Bank()
    task = failed_after_payment(shop, bank)

    shop.on("p", lambda m: m.redrive(task, **options))
    shop.question()
    assert bank.count() == 1
    assert "a second time? It has taken effect." in shop.answer(word)

    assert shop.result(task) == {"paid": 30}
    assert bank.count() == payments
    assert shop.ask("show", node=task)["flags"] == []


def test_neither_a_yes_nor_a_no_outlasts_a_fresh_start(shop):
    bank = Bank()
    shop.serve(lambda _: bank.pay("A", 30))
    task = shop.order()
    for word in ("no", "repeat", "no"):
        shop.result(task)
        shop.ask("reopen", node=task)
        shop.answer(word)
    shop.result(task)

    assert bank.count() == 2


def test_tickets_outlast_restarts_and_the_pruning_of_their_part(shop):
    bank = Bank()

    def handler(task):
        day = task.input
        task.step(f"rent {day}", bank.pay, "rent", day)
        if day == 4:
            task.receive()
        if day in {1, 4}:
            bank.pay("deposit", 30)
        return task.restart(day + 1) if day < 4 else "over"

    shop.serve(handler)
    task = shop.order(input=0)
    shop.until(lambda: bank.count("rent") == 5)
    shop.sleep("2m")
    assert shop.ask("prune", older_than="1m", yes=True)["items"] >= 1
    shop.sleep(20)
    shop.on("p", lambda m: m.send(task, "go on"))

    assert "pay deposit" in shop.answer("no")
    assert shop.result(task) == "over"
    assert (bank.count("deposit"), bank.count("rent")) == (1, 5)


def test_why_names_the_hosts_for_a_task_that_has_restarted():
    bank = Bank()
    with open_shop("pq", "q") as shop:
        shop.cluster.kill("q")
        shop.serve(lambda task: task.restart("B") if task.input == "A" else bank.handler(task))
        task = shop.order()
        shop.until(lambda: "the hosts q; it has no link to q" in shop.why(task), seconds=30)


def test_tickets_outlast_eviction_and_a_restart_of_the_node(shop):
    bank = Bank()
    shop.serve(bank.handler)
    task = shop.order()
    receipt = shop.result(task)

    async def evict(node):
        await node.settled()
        for _ in prepare_snapshot(node.replica.entry_store):
            pass
        return id_bytes(task) in node.replica.store.worknodes.finished

    assert shop.cluster._running["p"].call(evict)
    for _ in range(2):
        shop.ask("reopen", node=task)
        shop.answer("no")
        assert shop.result(task) == receipt
        shop.cluster.kill("p")
        shop.cluster.restart("p")
    assert bank.count() == 1


def test_on_failure_waits_for_the_person_and_refunds_once(shop):
    bank = Bank()
    bank.errors = [(True, TimeoutError()), (True, TimeoutError())]
    app = mesh.App("Sales")

    @app.handler(retries=0)
    def sell(task: mesh.BlockingTask, order: str) -> None:
        bank.pay(order, 30)
        raise mesh.Fail("out of stock")

    @sell.on_failure
    def refund(task: mesh.BlockingTask, order: str, failure: mesh.Failure) -> None:
        bank.pay(order, -30)

    serve_app(shop, app)
    shop.on("p", lambda m: sell.submit(m, "A"))
    shop.question()
    shop.sleep(120)
    assert bank.ledger == [("A", 30)]
    for _ in range(2):
        shop.answer("no")
        shop.answer("null")
    shop.sleep(120)

    assert bank.ledger == [("A", 30), ("A", -30)]
    assert shop.questions() == []


def test_two_conversations_find_the_same_payment_and_erasure_removes_its_ticket(shop):
    bank = Bank()
    bank.errors = [(True, TimeoutError())]
    app = mesh.App("Desk")

    @app.handler
    def refund(task: mesh.BlockingTask, order: str) -> dict:
        return task.step("pay", bank.pay, order, "IBAN-" + "7" * 9)

    @app.handler
    def talk(task: mesh.BlockingTask, order: str) -> dict:
        return refund.run(task, order, key=order)

    with shop.cluster.connect("p") as m:
        m.set_tenants(app.swarm(m))
        serve_app(shop, app, jobs=4)
        talks = [talk.submit(m, "A", tenant="acme") for _ in range(2)]
        assert "IBAN-777777777" in shop.answer("no")
        shop.answer('{"paid": 1}')
        assert [shop.result(it) for it in talks] == [{"paid": 1}] * 2
        assert bank.count() == 1

        def files_with_argument():
            files = (it for it in shop.cluster.home("p").rglob("*") if it.is_file())
            return [it.name for it in files if b"IBAN-777777777" in it.read_bytes()]

        assert files_with_argument()
        tenant = m.tenant(app.swarm(m), "acme").id
        m.archive(tenant)
        m.ask("prune", node=tenant, yes=True)
        shop.until(lambda: not files_with_argument(), every=10)


def test_a_task_keeps_its_lock_while_a_person_is_asked(shop):
    bank = Bank()
    bank.errors = [(False, TimeoutError())]
    shop.serve(bank.handler, jobs=2)
    shop.order("A", lock="account")
    second = shop.order("B", lock="account")
    shop.question()
    shop.sleep(60)
    assert not bank.ledger
    shop.answer("repeat")
    shop.result(second)

    assert [order for order, _ in bank.ledger] == ["A", "B"]


def test_a_lingering_run_pays_once_for_a_repeated_message_and_keeps_its_patch(shop):
    bank = Bank()
    bank.errors = [(True, TimeoutError())]

    async def handler(task):
        receipts = []
        while order := await task.receive():
            receipts.append(await asyncio.to_thread(bank.pay, order, 30))
        return receipts, await task.patched("later")

    async def program(m):
        await m.serve(handler, under=SWARM, replay=True, linger="30s")

    shop.cluster.start("p", program)
    task = shop.order()
    for order in ("A", "A", "B", "B", ""):
        shop.on("p", lambda m, order=order: m.send(task, order))
        shop.sleep(1)
    shop.answer("no")
    shop.answer("17")

    assert shop.result(task) == [[17, 17, {"paid": 30}, {"paid": 30}], True]
    assert (bank.count("A"), bank.count("B")) == (1, 1)
    assert shop.ask("show", node=task)["flags"] == []


@pytest.mark.parametrize("way", ["work", "claim"])
def test_a_block_of_work_or_claim_has_once_steps_too(shop, way):
    bank = Bank()
    bank.errors = [(True, TimeoutError())]
    task = shop.order()

    def run(m):
        for claimed in m.work(under=SWARM, until_empty=True) if way == "work" else [m.claim(task)]:
            with claimed:
                claimed.result = bank.pay("A", 30)

    for word in ("no", "17"):
        shop.on("p", run)
        shop.answer(word)
    shop.on("p", run)

    assert shop.result(task) == 17
    assert bank.count() == 1


@pytest.mark.parametrize(
    ("error", "answers", "result", "payments"),
    [
        (None, [], "receipt", 1),
        (Declined(), [], "declined", 0),
        (TimeoutError(), ["no", "by hand"], "by hand", 1),
    ],
)
def test_the_manuals_payment(shop, error, answers, result, payments):
    ledger = []

    def transfer(order):
        if not isinstance(error, Declined):
            ledger.append(order)
        if error:
            raise error
        return "receipt"

    app = mesh.App("Desk")
    bank = SimpleNamespace(transfer=transfer)
    names = {"mesh": mesh, "app": app, "bank": bank, "CardDeclined": Declined}
    section = page("reference/python/steps.md", "## Steps that run at most once")
    exec(section.split("```")[1].removeprefix("python"), names)
    serve_app(shop, app)
    tasks = shop.on("p", lambda m: [names["complaint"].submit(m, "A") for _ in range(2)])
    for answer in answers:
        shop.answer(answer)

    assert [shop.result(task) for task in tasks] == [result] * 2
    assert len(ledger) == payments
