"""The page of a batch, in a real browser."""

import csv

import pytest

import mesh
from tests.browser import Page
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import (  # noqa: F401 - fixtures
    MARKUP,
    browser,
    call,
    driver,
    node,
)
from tests.mesh.api.sdk.batch_runs import Worker, outcomes

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]

KEY = "march & april?"


def label(task):
    task.spend(cost=0.002)
    if task.input["id"] in {2, 57}:
        raise mesh.Fail(f"the reply is empty: {MARKUP}")
    return {"mood": "good", "why": "It says that the parcel came early, and in one piece."}


def test_a_batch_has_pages_a_filter_a_download_and_a_redrive(driver, node, tmp_path):  # noqa: F811
    rows = [{"id": number, "text": MARKUP if number == 1 else "Fast"} for number in range(60)]
    with mesh.connect(home=node.home) as m:
        swarm = m.create("Reviews", kind="swarm")
        with Worker(node.home, swarm, label):
            outcomes(m, [{"id": -1}, *rows], swarm, KEY, by_input=True)
            outcomes(m, rows, swarm, KEY, by_input=True)
        page = Page(driver, call(node, "ui")["url"])
        page.go("list")
        page.click('select[aria-label="Batch"] option', KEY)
        page.one(".pager", "1\N{EN DASH}50 of 60")
        page.one('#sidebar [aria-current="page"]', KEY)
        assert page.texts(".segments a") == ["All 60", "Done 58", "Failed 2"]
        assert not page.all("main img")
        look(page, "batch")

        page.click(".pager a", "Last")
        page.one(".pager", "51\N{EN DASH}60 of 60")
        page.click(".segments a", "Failed")
        page.until(lambda: page.texts('[data-name="Stage"]') == ["Failed"] * 2, "the filter")

        downloads = {"behavior": "allow", "downloadPath": str(tmp_path)}
        driver.execute_cdp_cmd("Browser.setDownloadBehavior", downloads)
        page.click("button", "Download CSV")
        (file,) = page.until(lambda: list(tmp_path.glob("*.csv")), "the download")
        with file.open(newline="") as lines:
            assert [row["input.text"] for row in csv.DictReader(lines)] == [
                row["text"] for row in rows if row["id"] in {2, 57}
            ]

        page.click("button", "Retry 2 failed")
        page.click("#menu button", "Retry them")
        page.one("main", "No task is in this stage")
        page.click(".segments a", "Ready")
        page.click("tbody a")
        page.one("dialog pre", '"id": 2')
