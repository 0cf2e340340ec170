"""A restarted task on the board, on its page and in `mesh show`."""

import pytest

from cli.output.tree import show
from mesh.testing import Cluster
from tests.browser import Page
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import browser, driver  # noqa: F401 - fixtures
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(600)]


def subscription(task):
    month = task.input["month"]
    task.step(f"charge month {month}", str, "paid")
    if month < 3 or task.confirm("Renew for a year?"):
        task.restart({"month": month + 1})


def test_a_restarted_task_is_one_card_whose_page_has_the_current_part(driver):  # noqa: F811
    with Cluster(["paris"]) as cluster, cluster.connect("paris") as m:
        task = m.create("Ana", under=m.create("Billing", kind="swarm"), input={"month": 1})
        m.serve(subscription, under="/", until_empty=True, replay=True)
        shown = m.show(task)
        assert f"part      2 ({shown['part']['short']}), since its last restart" in show(shown)

        page = Page(driver, m.ask("ui")["url"])
        page.go("board")
        page.one(".card", "Renew for a year?")
        assert len(page.all(".card")) == 1
        look(page, "restarted-board")
        page.go(f"overview?task={task.id}")
        for text in ("2, since its last restart", '"month": 3', "charge month 3"):
            page.one("dialog", text)
        look(page, "restarted-task")
        page.one("dialog button", "No").click()
        wait_until(lambda: not m.questions(), "the no")
