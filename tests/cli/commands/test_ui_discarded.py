"""What a split has repeated, in a real browser."""

import pytest

from mesh.testing import Cluster
from tests.browser import Page
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import MARKUP, browser, driver  # noqa: F401 - fixtures

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]


def test_the_overview_and_a_tasks_page_name_the_discarded_steps(driver):  # noqa: F811
    with (
        Cluster(["paris", "ohio"]) as cluster,
        cluster.connect("paris") as paris,
        cluster.connect("ohio") as ohio,
    ):
        task = paris.create("Order 17", under=paris.create("Orders", kind="swarm"))
        cluster.converge()
        cluster.partition("paris", "ohio")
        paris.serve(lambda task: task.step("ship", bool), under="/", until_empty=True)
        ohio.serve(lambda task: task.step(f"cancel {MARKUP}", bool), under="/", until_empty=True)
        cluster.heal()
        cluster.converge()
        page = Page(driver, paris.ask("ui")["url"])
        page.go("overview")
        page.one("main", f"Discarded: cancel {MARKUP} on ohio")
        page.one("main", "--set when_apart=share")
        page.one(".inbox", "runs took different paths")
        look(page, "discarded-overview")
        page.go(f"overview?task={task.id}")
        page.one("[aria-label='Discarded steps']", "on ohio")
        assert not page.all("main img, dialog img")
        look(page, "discarded-task")
