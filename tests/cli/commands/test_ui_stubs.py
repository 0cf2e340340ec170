"""A pruned task with a late result, in a real browser."""

import pytest
import trio

from tests.browser import Page
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import MARKUP, browser, call, driver  # noqa: F401 - fixtures
from tests.cli.machine import LOOPBACK_ONLY
from tests.mesh.features.members import mesh_of
from tests.mesh.features.pruning.apart import away, back, prune

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]


async def late_result(folder):
    async with mesh_of(folder) as mesh:
        task = await mesh.anna.new("Round to cents")
        async with away(mesh, await mesh.join("ben")) as ben:
            await ben.do("done", node=task, result=f"Rounded offline. {MARKUP}")
        await mesh.anna.do("cancel", node=task)
        await prune(mesh.anna)
        await back(mesh)
    return task


def test_a_late_result_is_in_the_inbox_until_it_is_dismissed(driver, machine, tmp_path):  # noqa: F811
    task, anna = trio.run(late_result, tmp_path), machine("anna")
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
