"""The web UI on screens of several sizes."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.browser import Page, chromium
from tests.cli.commands.web_ui import call
from tests.mesh.features.reporting.deliveries import commit_of, merge_of

_OVERFLOWING = """
const places = document.querySelectorAll('main, dialog[open], .log, .output');
return [...places].filter((one) => one.scrollWidth > one.clientWidth).map((one) => one.className);
"""


@pytest.fixture(scope="module")
def driver():
    with chromium() as found:
        yield found


@pytest.fixture
def page(driver, running):
    yield Page(driver, call(running, "ui")["url"], "overview")
    driver.get("about:blank")
    assert not [line for line in driver.get_log("browser") if "Uncaught" in line["message"]]


def look(page, name):
    """Require a readable page on a phone and a desktop. `SCREENSHOTS=FOLDER` keeps both."""
    for width, height in ((390, 844), (1280, 800)):
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        page.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
        assert not page.low_contrast("dark") + page.low_contrast("light")
        if folder := os.environ.get("SCREENSHOTS"):
            page.driver.save_screenshot(Path(folder, f"{name}-{width}.png"))
        assert page.run(_OVERFLOWING) == [] and page.driver.title != "owned"


def land(node, task):
    landing = {"branch": "main", "commit": merge_of(task), "merged": commit_of(task)}
    call(node, "landing_accept", node=task, session="lander", **landing)
    return task
