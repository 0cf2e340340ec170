"""The overview's main column, in a real browser."""

import pytest
import trio

from tests.browser import Page
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import MARKUP, PNG, Remote, browser, call, driver  # noqa: F401 - fixtures
from tests.mesh.features.reporting.deliveries import REPOSITORY, commit_of, land

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]


async def night(anna):
    await anna.do("budget_set", node="/", cost=20, per_task=25, hard=True)
    await anna.new("Prices in euros", breakdown=True)
    await anna.do("claim", "agent", node=(task := await anna.new("Round to cents")))
    await anna.do("change_begin", "agent", node=task, repository=REPOSITORY, target="main")
    await anna.do("file_upload", "agent", node=task, name="cart.png", content=PNG)
    await anna.do("usage_record", "agent", node=task, cost=20.5)
    result = f"Totals are rounded once. {MARKUP}\nAssumed: half a cent is rounded up"
    await anna.do("done", "agent", node=task, commit=commit_of(task), result=result)
    await land(anna, task, old_tests=[["outcome", "failed"], ["files", ["tests/test_total.py"]]])


def test_finished_work_has_the_main_column(driver, running):  # noqa: F811
    trio.run(night, Remote(running))
    page = Page(driver, call(running, "ui")["url"])
    page.go("overview")
    for text in ("Totals are rounded once", "Assumed: half a cent", "checked with changed tests"):
        page.one('.split > :first-child [aria-label="Done"]', text)
    page.one('[aria-label="Done"] canvas[aria-label="cart.png"]')
    for text in ("of $20", "$25.00 a task", "Work resumes"):
        page.one('[aria-label="Spending"]', text)
    for text in ("Round to cents", "$20.50 in 1 run"):
        page.one('[aria-label="Costliest tasks"]', text)
    page.one('[aria-label="Goals"]', "not planned yet")
    page.one('[aria-label="Inbox"]', "no reviewer saw the old ones fail")
    assert not page.all("main img")
    look(page, "finished")
