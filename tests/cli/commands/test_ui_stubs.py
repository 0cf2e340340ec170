"""A pruned task with a late result, in a real browser."""

import pytest
import trio

from tests.browser import Page
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import MARKUP, browser, call, driver  # noqa: F401 - fixtures
from tests.cli.machine import LOOPBACK_ONLY
from tests.mesh.features.pruning.apart import late_results

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]


def test_a_late_result_is_in_the_inbox_until_it_is_dismissed(driver, machine, tmp_path):  # noqa: F811
    (task,) = trio.run(late_results, tmp_path, [f"Rounded offline. {MARKUP}"])
    anna = machine("anna")
    anna.ok("up", *LOOPBACK_ONLY)
    page = Page(driver, call(anna, "ui")["url"])
    page.go("overview")
    page.click('[aria-label="Inbox"] a', "(pruned task)")
    page.one("dialog", "Rounded offline.")
    assert not page.all("dialog img")
    look(page, "stub")
    page.click("dialog button", "Dismiss")
    page.one("body", "Dismissed")
    assert anna.ok("show", task)["wait"] is None
