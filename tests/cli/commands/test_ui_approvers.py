"""A confirmation reads as it is, and says who may answer, in a browser and at a terminal."""

import pytest

import mesh
from tests.browser import Page
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import browser, call, driver  # noqa: F401 - fixtures
from tests.cli.hidden_text import ARABIC, CASES
from tests.cli.machine import LOOPBACK_ONLY
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]


def test_a_validator_reads_and_approves_in_the_browser(driver, machine):  # noqa: F811
    anna, manager = machine("anna"), machine("manager")
    anna.ok("init", "--node-name", "anna")
    anna.ok("up", *LOOPBACK_ONLY)
    ticket = anna.ok("invite", "--role", "validator")["tickets"][0]
    manager.ok("join", ticket, "--name", "manager", *LOOPBACK_ONLY)
    paid = []

    def refund(task):
        if task.confirm(task.input, approver=task.input != ARABIC):
            paid.append(task.input)

    with mesh.connect(home=anna.home) as m:
        tasks = [m.create(f"Order {n}", input=asked) for n, (asked, _) in enumerate(CASES)]
        m.serve(refund, under="/", until_empty=True)
        anna.ok("sync", "--wait")
        listed = manager.run("questions").stdout
        assert all(line in listed for _, shown in CASES for line in shown.splitlines())
        for command in (["show", tasks[0].id], ["why", tasks[0].id], ["report"], ["inbox"]):
            assert "\u202e" not in manager.run(*command).stdout

        page = Page(driver, call(manager, "ui")["url"])
        page.go("overview")
        page.one(".inbox", "APPROVE may say yes: anna")
        page.one(".inbox", "WRITE or APPROVE may say yes")
        texts = page.run(
            "return [...document.querySelectorAll('.question')].map((it) => it.textContent)"
        )
        assert set(texts) == {shown for _, shown in CASES}
        look(page, "approver-inbox")
        page.go(f"overview?task={tasks[0].id}")
        assert "\u202e" not in page.one("dialog", "<U+202E>0003$").text
        look(page, "approver-task")
        page.one("dialog button", "Yes").click()
        wait_until(lambda: m.show(tasks[0])["stage"] == "ready", "the yes")
        m.serve(refund, under="/", until_empty=True)
        assert paid == [CASES[0][0]]
