"""The tasks of a Python swarm, in a real browser."""

from contextlib import suppress

import pytest

import mesh
from tests.browser import Page
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import MARKUP, browser, call, driver, node  # noqa: F401 - fixtures
from tests.waiting import wait_until

__all__ = ["node"]


pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]


def label(task):
    task.log("asking the model")
    if task.attempt == 1:
        raise ValueError("the reply is empty")
    return {"mood": "very_bad_indeed", "order": 12345678901234567891}


def test_a_tasks_page_has_its_input_result_and_log(driver, node):  # noqa: F811
    with mesh.connect(home=node.home) as m:
        task = m.create("A review", input={"text": f"It *broke* {MARKUP}"})
        m.serve(label, under="/", until_empty=True)
    page = Page(driver, call(node, "ui")["url"])
    page.go(f"overview?task={task.id}")
    page.one("dialog pre", "It *broke*")
    page.one("dialog pre", '{"mood": "very_bad_indeed", "order": 12345678901234567891}')
    assert not page.all("dialog img")
    look(page, "python-task")
    page.go(f"overview?task={task.id}&tab=log&run=1")
    page.one("dialog pre.log", "ValueError: the reply is empty")
    look(page, "python-log")


def support(task):
    task.step("look up", lambda: {"order": 17, "note": MARKUP})
    with suppress(ValueError):
        task.step("parse", int, MARKUP)
    return [task.confirm(f"Refund ${amount}?", timeout="1d") for amount in ("2*15*10", "_5_")]


def test_a_confirmation_has_buttons_and_a_page_has_the_steps(driver, node):  # noqa: F811
    with mesh.connect(home=node.home) as m:
        task = m.create("A complaint")
        m.serve(support, under="/", until_empty=True, replay=True)
        page = Page(driver, call(node, "ui")["url"])
        page.go("overview")
        page.one(".inbox", "Refund $2*15*10?")
        look(page, "python-confirm")
        page.one(".inbox button", "Yes").click()
        wait_until(lambda: not m.questions(), "the yes")
        m.serve(support, under="/", until_empty=True, replay=True)
        page.go(f"overview?task={task.id}")
        for text in ("look up", "ValueError: invalid literal", "$2*15*10?", "$_5_?"):
            page.one("dialog", text)
        assert not page.all("dialog em")
        assert not page.all("dialog img")
        look(page, "python-steps")
        page.one("dialog button", "No").click()
        wait_until(lambda: not m.questions(), "the no")
        m.serve(support, under="/", until_empty=True, replay=True)
        assert m.result(task, timeout_s=0) == [True, False]


def test_a_batch_has_its_progress_and_its_failures_can_be_retried(driver, node):  # noqa: F811
    with mesh.connect(home=node.home) as m:
        for number in range(40):
            m.ask("create", title=f"march {number}", batch="march", batch_size=3_000)
        for number, task in zip(range(30), m.work(), strict=False):
            with task:
                task.spend(cost=0.002)
                if number % 10 == 0:
                    raise mesh.Fail(f"review {number} is empty {MARKUP}")
        page = Page(driver, call(node, "ui")["url"])
        page.go("overview")
        page.one(".batch", "27 of 3,000 done, 3 failed")
        page.one(".batch canvas")
        assert not page.all(".batch img")
        look(page, "python-batch")
        page.one(".batch button", "Retry failed").click()
        page.click("#menu button", "Retry them")
        wait_until(lambda: not m.list(batch="march", status="failed"), "the retry")


def test_a_batch_hides_no_card_and_its_parent_counts_all_tasks(driver, node):  # noqa: F811
    with mesh.connect(home=node.home) as m:
        swarm = m.create("Reviews", kind="swarm")
        for number in range(53):
            m.ask("create", title=f"march {number}", under=swarm.id, batch="march")
        m.create("Fix the cart")
    page = Page(driver, call(node, "ui")["url"], "board")
    page.wait_for("Fix the cart", "ready")
    page.go(f"board?task={swarm.id}")
    page.one('[data-key="Contains"] h3', "53")
    assert page.texts(".related li")[-1] == "and 3 more"
