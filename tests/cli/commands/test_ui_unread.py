"""A task's unread messages, in a real browser."""

import pytest

from mesh.testing import Cluster
from tests.browser import Page
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import MARKUP, browser, driver  # noqa: F401 - fixtures

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]


def test_a_tasks_page_lists_its_unread_messages(driver):  # noqa: F811
    with Cluster(["a"]) as cluster, cluster.connect("a") as m:
        task = m.create("Order 17")
        m.send(task, {"event": "paid", "note": MARKUP})
        page = Page(driver, m.ask("ui")["url"])
        page.go(f"overview?task={task.id}")
        page.one("[aria-label='Unread messages']", "paid")
        assert not page.all("main img, dialog img")
        look(page, "unread-task")
