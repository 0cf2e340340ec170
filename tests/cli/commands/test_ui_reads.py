"""The table of machines says what each one reads."""

import pytest

from tests.browser import Page
from tests.cli.commands.web_ui import browser, call, create, driver, node  # noqa: F401 - fixtures
from tests.cli.machine import LOOPBACK_ONLY

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(300)]


def test_both_sides_see_who_is_restricted(driver, node, machine):  # noqa: F811
    project = create(node, "Website", kind="project")
    member = machine("rent")
    member.ok("join", node.ok("invite", "--under", project)["ticket"], *LOOPBACK_ONLY)

    for side in (node, member):
        page = Page(driver, call(side, "ui")["url"])
        page.go("mesh")
        for text in ("Everything", "/Website"):
            page.one('[aria-label="Machines"] [data-name="Reads"]', text)
