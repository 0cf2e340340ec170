"""A person reads the question of a `once` step in the report, and answers it in the browser."""

import pytest

import mesh
from tests.browser import Page
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import browser, call, driver  # noqa: F401 - fixtures
from tests.cli.machine import LOOPBACK_ONLY
from tests.once.shop import Bank
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.slow, pytest.mark.timeout(600)]


def test_a_person_says_that_a_payment_has_happened(driver, machine):  # noqa: F811
    desk = machine("desk")
    desk.ok("init", "--node-name", "desk")
    desk.ok("up", *LOOPBACK_ONLY)
    bank = Bank()
    bank.errors = [(True, TimeoutError("the bank has not replied in 30 s"))]

    def refund(task):
        return bank.pay(task.input, 30)

    with mesh.connect(home=desk.home) as m:
        task = m.create("Refund A-17", input="A-17")
        m.serve(refund, under="/", until_empty=True)
        report = " ".join(desk.run("report").stdout.split())
        assert 'Machine desk called pay(order="A-17", amount=30)' in report
        assert "answer `repeat` only if it has not taken effect" in report

        page = Page(driver, call(desk, "ui")["url"])
        page.go("overview")
        page.one(".question", 'Machine desk called pay(order="A-17", amount=30)')
        look(page, "once-question")
        page.one(".inbox button", "Repeat")
        page.one(".inbox button", "No").click()
        wait_until(lambda: m.show(task).stage == "ready", "the no")
        m.serve(refund, under="/", until_empty=True)
        page.one(".question", "What is the result of step 'pay A-17'?")
        look(page, "once-result")
    assert bank.ledger == [("A-17", 30)]


def test_a_repeat_keeps_its_word_and_an_unknown_outcome_is_shown(driver, running):  # noqa: F811
    bank = Bank()
    bank.errors = [(False, TimeoutError("no reply")), (True, TimeoutError("no reply"))]

    def refund(task):
        return bank.pay(task.input, 30)

    with mesh.connect(home=running.home) as m:
        task = m.create("Refund A-17", input="A-17")
        m.serve(refund, under="/", until_empty=True)
        command = f"--question {m.questions()[0]['id']} repeat (or no)"
        for words in (["report"], ["questions"], ["inbox"], ["show", task.id], ["why", task.id]):
            assert command in " ".join(running.run(*words).stdout.split()), words
        page = Page(driver, call(running, "ui")["url"], "overview")
        page.click(".inbox button", "Repeat")
        page.one(".inbox .item", "Answered “repeat”")
        assert "repeat; signed by" in running.run("show", task.id).stdout
        m.serve(refund, under="/", until_empty=True)
        m.cancel(task)

    page.one(".inbox .item", "Unknown outcome")
    look(page, "once-unknown")
    page.go(f"overview?task={task.id}")
    flag = 'he outcome is unknown: pay(order="A-17", amount=30)'
    page.one("dialog .flags", flag)
    assert "repeat" in page.texts(".timeline .bubble")
    look(page, "once-unknown-task")
    assert flag in " ".join(running.run("show", task.id).stdout.split())
    assert "a `once` call whose outcome is unknown" in running.run("report").stdout
