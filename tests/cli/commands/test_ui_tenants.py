"""A swarm with tenants, in a real browser."""

import pytest

from tests.browser import Page
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import browser, call, driver  # noqa: F401 - fixtures
from tests.cli.machine import LOOPBACK_ONLY

pytestmark = [pytest.mark.integration, pytest.mark.slow, pytest.mark.timeout(600)]


def test_the_sidebar_finds_a_tenant_whose_page_has_only_its_own_work(driver, machine):  # noqa: F811
    anna = machine("anna")
    anna.ok("init", "--name", "acme")
    anna.ok("up", *LOOPBACK_ONLY)
    anna.ok("create", "App", "--kind", "swarm")
    anna.ok("update", "/App", "--tenants")
    for name in ("globex", "globex-eu", "hooli"):
        anna.ok("create", f"Answer {name}", "--under", "/App", "--tenant", name)
    anna.ok("pause", "/App/globex")
    page = Page(driver, call(anna, "ui")["url"])
    page.go("overview")
    page.one("main", "3 tenants")
    assert "hooli" not in page.one("nav", "App").text
    look(page, "tenants")

    page.type(".tenant-search input", "glob\n")
    page.one("main", "Tenants: glob")
    assert page.texts("main .rows a") == ["globex", "globex-eu"]
    look(page, "tenant-search")
    page.click("main .rows a", "globex")
    assert "hooli" not in page.one("main", "This tenant starts no further task").text
    look(page, "tenant")
