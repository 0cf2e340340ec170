"""The tasks of a Python swarm, in a real browser."""

import pytest

import mesh
from tests.browser import Page
from tests.cli.commands.test_ui import MARKUP, browser, call, driver  # noqa: F401 - fixtures
from tests.cli.commands.test_ui_control import look
from tests.cli.machine import LOOPBACK_ONLY

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]


@pytest.fixture
def node(machine):
    anna = machine("anna")
    anna.ok("init")
    anna.ok("up", *LOOPBACK_ONLY)
    return anna


def label(task):
    task.log("asking the model")
    if task.attempt == 1:
        raise ValueError("the reply is empty")
    return {"mood": "very_bad_indeed", "order": 12345678901234567891}


def test_a_tasks_page_has_its_input_result_and_log(driver, node):  # noqa: F811
    with mesh.connect(home=node.home) as m:
        task = m.create("A review", input={"text": f"It *broke* {MARKUP}"})
        m.serve(label, until_empty=True)
    page = Page(driver, call(node, "ui")["url"])
    page.go(f"overview?task={task.id}")
    page.one("dialog pre", "It *broke*")
    page.one("dialog pre", '{"mood": "very_bad_indeed", "order": 12345678901234567891}')
    assert not page.all("dialog img")
    look(page, "python-task")
    page.go(f"overview?task={task.id}&tab=log&attempt=1")
    page.one("dialog pre.log", "ValueError: the reply is empty")
    look(page, "python-log")
