"""The handlers of the page on steps and of the guides, as written, against fake providers."""

import ast
import json
import re
import sys
from collections import Counter
from contextlib import contextmanager
from types import ModuleType, SimpleNamespace

import pytest

from mesh.testing import Cluster, RehearsalFailed, rehearsals
from tests import manual
from tests.mesh.api.sdk.pages import with_cases
from tests.mesh.api.sdk.provider import provider

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]
STEPS = "reference/python/steps.md"


def code_of(page, marker):
    text = with_cases("steps") if page == STEPS else manual.page(page)
    blocks = re.findall(r"```python\n(.*?)```", text, re.DOTALL)
    return next(block for block in blocks if marker in block)


def defined(code, **names):
    """Return a module with what *code* defines. Statements that start its program are left out."""
    tree = ast.parse(code)
    tree.body = [it for it in tree.body if not isinstance(it, ast.With | ast.If | ast.Expr)]
    module = ModuleType("recipe")
    vars(module).update(names)
    # Without the brackets, a traceback looks for the file, and Python 3.15 warns.
    exec(compile(tree, "<recipe>", "exec"), vars(module))
    return module


class Shop:
    """Every provider of the recipes. Those without a method here only record their call."""

    class OutOfStock(Exception):
        pass

    def __init__(self):
        self.reset()

    def reset(self, *, stock=1, looks=3):
        self.calls = []
        self.stock = stock
        self.looks = looks
        self.is_locked = False

    def __getattr__(self, name):
        if name.startswith("_"):
            raise AttributeError(name)
        return lambda *arguments, **_: self.calls.append((name, *arguments))

    @property
    def names(self):
        return [name for name, *_ in self.calls]

    def ship(self, order):
        if not self.stock:
            # A second try would succeed.
            self.stock = 1
            raise self.OutOfStock
        self.calls.append(("ship", order))

    @contextmanager
    def lock(self, _):
        self.is_locked = True
        try:
            yield
        finally:
            self.is_locked = False

    def count(self, _):
        assert self.is_locked
        return self.stock

    def order_more(self, _, amount):
        assert self.is_locked
        self.stock += amount

    def status(self, _):
        self.looks -= 1
        return "pending" if self.looks else "ready"

    def assess(self, _):
        return 30

    def deduct_fee(self, amount):
        return amount - 2


@pytest.fixture
def shop(monkeypatch):
    monkeypatch.setitem(sys.modules, "shop", fake := Shop())
    return fake


@pytest.fixture
def m():
    with Cluster(1) as cluster, cluster.connect("node-1") as session:
        yield session


def recipe(name):
    return defined(code_of(STEPS, f"# {name}.py\n"))


def each(shop, handler, *, state=None, **options):
    for rehearsal in rehearsals(handler, input="A", error=ConnectionError, **options):
        shop.reset(**state or {})
        yield rehearsal


# -- the three rules ------------------------------------------------------------------------------


def run_the_pages_test(monkeypatch, handler_code):
    payments = []

    def unpaid_invoices(_):
        return dict(it for it in [("A", 30), ("B", 12)] if it not in payments)

    def pay(invoice, amount, key):
        payments.append((invoice, amount))

    bank = SimpleNamespace(payments=payments, pay=pay, unpaid_invoices=unpaid_invoices)
    monkeypatch.setitem(sys.modules, "bank", bank)
    monkeypatch.setitem(sys.modules, "payouts", defined(handler_code))
    recipe("test_payouts").test_each_invoice_is_paid_once()
    return payments


def test_the_pages_test_passes(monkeypatch):
    assert run_the_pages_test(monkeypatch, code_of(STEPS, "# payouts.py"))


def test_the_pages_test_fails_if_the_query_is_no_step(monkeypatch):
    code = code_of(STEPS, "# payouts.py")
    code = code.replace('task.step("list", unpaid_invoices, ', "unpaid_invoices(")
    with pytest.raises(RehearsalFailed):
        run_the_pages_test(monkeypatch, code)


# -- the recipes ----------------------------------------------------------------------------------


def test_an_outage_undoes_nothing(shop):
    for rehearsal in each(shop, recipe("undo").sell):
        rehearsal.run()
        assert shop.names == ["charge", "ship"], rehearsal


def test_a_refused_order_is_refunded_once_and_never_shipped(shop):
    for rehearsal in each(shop, recipe("undo").sell, state={"stock": 0}):
        with pytest.raises(RehearsalFailed, match="order A is out of stock"):
            rehearsal.run()
        assert shop.names == ["charge", "refund"], rehearsal


def test_only_a_fresh_start_sells_a_refunded_order(shop, m):
    task = m.create("Order", input="A")
    shop.reset(stock=0)
    for is_fresh in (False, True):
        m.serve(recipe("undo").sell, under="/", replay=True, until_empty=True)
        assert shop.names == ["charge", "refund"]
        m.redrive(task, fresh=is_fresh)
    m.serve(recipe("undo").sell, under="/", replay=True, until_empty=True)
    assert shop.names == ["charge", "refund", "charge", "ship"]


def test_a_lock_inside_a_step(shop):
    for rehearsal in each(shop, recipe("lock").restock):
        rehearsal.run()
        assert (shop.stock, shop.is_locked) == (10, False), rehearsal


@pytest.mark.parametrize(
    ("answer", "calls"), [("yes", ["hold", "book", "release"]), ("no", ["hold", "release"])]
)
def test_a_lock_across_a_question(shop, answer, calls):
    for rehearsal in each(shop, recipe("hold").reserve, answer=answer):
        rehearsal.run()
        assert shop.names == calls, rehearsal


def test_polling_ends_when_the_job_is_ready(shop):
    for rehearsal in each(shop, recipe("poll").export):
        rehearsal.run()
        assert (shop.names, shop.looks) == (["start_export", "download"], 0), rehearsal


@pytest.mark.slow
def test_polling_gives_up_after_a_day(shop):
    rehearsal = next(each(shop, recipe("poll").export, state={"looks": 200}, timeout=500))
    with pytest.raises(RehearsalFailed, match="not ready after a day"):
        rehearsal.run()
    assert shop.looks == 200 - 144


def test_the_versioned_handler_passes_its_rehearsals(shop):
    for rehearsal in each(shop, recipe("deploy").refund):
        rehearsal.run()
        assert shop.calls == [("pay", "A", 28)], rehearsal


def test_a_deployment_and_its_rollback_keep_waiting_tasks_on_their_path(shop, m):
    def serve(module):
        m.serve(module.refund, under="/", replay=True, until_empty=True)
        return {question["text"]: question for question in m.questions()}

    new = recipe("deploy")
    old = defined(code_of(STEPS, "# deploy.py\n").replace('task.patched("fee")', "False"))
    tasks = [m.create("Before", input="A")]
    serve(old)
    tasks += [m.create("After", input=order) for order in "BC"]
    asked = serve(new)
    m.answer(asked["Refund $30 for order A?"], "yes")
    m.answer(asked["Refund $28 for order B?"], "yes")
    serve(new)
    m.answer(asked["Refund $28 for order C?"], "yes")
    m.answer(serve(old)["Refund $30 for order C?"], "yes")
    serve(new)
    assert sorted(shop.calls) == [("pay", "A", 30), ("pay", "B", 28), ("pay", "C", 30)]
    flags = [[flag["code"] for flag in m.show(it)["flags"]] for it in tasks]
    assert flags == [[], [], ["steps_mixed"]]


@pytest.mark.parametrize(
    ("old", "new", "outcome"),
    [
        ("shop.mail,", "shop.write,", ("done", [], ["mail"])),
        ("(task):", "(task):\n    task.step('log', shop.log)", ("done", [], ["mail", "log"])),
        ("'mail'", "'letter'", ("done", ["steps_mixed"], ["mail", "mail"])),
        ("task.step('mail', shop.mail, 17)", "", ("done", ["steps_mixed"], ["mail"])),
        ("17", "18", ("failed", [], ["mail"])),
        ("Go on?", "Proceed?", ("needs_answer", [], ["mail"])),
    ],
    ids=["function", "new step", "name", "removed step", "arguments", "text"],
)
def test_the_table_of_changes(shop, m, old, new, outcome):
    code = "def handler(task):\n    task.step('mail', shop.mail, 17)\n    task.confirm('Go on?')"
    task = m.create("Order")
    m.serve(defined(code, shop=shop).handler, under="/", replay=True, until_empty=True)
    m.answer(m.questions()[0], "yes")
    m.serve(
        defined(code.replace(old, new), shop=shop).handler, under="/", replay=True, until_empty=True
    )
    shown = m.show(task)
    assert (shown.stage, [it["code"] for it in shown["flags"]], shop.names) == outcome


# -- the manual's other handlers ------------------------------------------------------------------


def printed_in_each(capsys, handler, **options):
    """Return the distinct pairs of printed lines and result among a handler's rehearsals."""
    found = []
    for rehearsal in rehearsals(handler, error=ConnectionError, **options):
        result = rehearsal.run()
        found.append((capsys.readouterr().out.splitlines(), result))
    assert len(found) > 2
    return [it for number, it in enumerate(found) if it not in found[:number]]


@pytest.mark.parametrize(
    ("page", "name", "options", "outcome"),
    [
        ("guides/manage-access.md", "refund", {}, (["paying $30"], None)),
        (
            "guides/resume-and-approve.md",
            "refund",
            {"input": {"order": 17}},
            (["calling the model", "paying $30 for order 17"], "refunded"),
        ),
        (
            "guides/wait-for-a-webhook.md",
            "order",
            {"title": "A17", "messages": [{"amount": 30}]},
            (["sending the invoice for A17", "shipping A17, paid with $30"], "shipped"),
        ),
        (
            "guides/wait-for-a-webhook.md",
            "order",
            {"title": "A17"},
            (["sending the invoice for A17", *["sending a reminder"] * 3], "unpaid"),
        ),
    ],
    ids=["approver", "refund", "paid", "unpaid"],
)
def test_a_guides_handler_raises_no_alarm(capsys, page, name, options, outcome):
    handler = getattr(defined(code_of(page, f"def {name}(task)")), name)
    assert printed_in_each(capsys, handler, **options) == [outcome]


def test_the_pipelines_digest_raises_no_alarm(capsys):
    worker = defined(code_of("guides/build-a-pipeline.md", "def digest"))
    reviews = [worker.Review(1, "Fast"), worker.Review(2, "It broke")]
    assert printed_in_each(capsys, worker.digest, input=reviews) == [([], 1)]


def test_the_loop_with_a_fallback_raises_no_alarm(shop):
    code = code_of(STEPS, "except ConnectionError")
    for rehearsal in each(shop, defined(code, refund=shop.refund, credit=shop.credit).pay):
        rehearsal.run()
        assert Counter(order for _, order in shop.calls) == {"A": 1, "B": 1}, rehearsal


def test_the_agent_with_tools_raises_no_alarm(shop, monkeypatch):
    turns = []

    def reply(request):
        turns.append(turn := len(request["messages"]) // 2)
        if turn == 2:
            return {"content": "Done"}
        arguments = json.dumps({"order": 17, "amount": 30})
        function = {"name": ["look_up", "refund"][turn], "arguments": arguments}
        return {"tool_calls": [{"id": f"call_{turn}", "type": "function", "function": function}]}

    shop.TOOLS = []
    support = defined(code_of("guides/resume-and-approve.md", "# support.py")).support
    with provider(reply) as model:
        monkeypatch.setenv("OPENAI_BASE_URL", f"{model.url}/v1")
        monkeypatch.setenv("OPENAI_API_KEY", "dummy")
        for rehearsal in each(shop, support):
            turns.clear()
            assert rehearsal.run() == "Done"
            assert (turns, shop.names) == ([0, 1, 2], ["look_up", "refund"]), rehearsal
