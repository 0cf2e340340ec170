"""Deciding on a goal's breakdown in a real browser."""

from __future__ import annotations

import json

import pytest

from tests.browser import Page, chromium
from tests.cli.commands.test_ui import MARKUP, call, create
from tests.cli.machine import Machine
from tests.mesh.features.tasks.test_breakdown import subtask

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(600)]


def test_a_breakdown_is_drawn_rejected_and_approved(running: Machine) -> None:
    goal = create(running, "Show prices in the local currency", breakdown=True)

    def propose(*subtasks: dict) -> None:
        call(running, "claim", node=goal, session="planner")
        call(running, "done", node=goal, session="planner", subtasks=json.dumps(subtasks))

    propose(subtask("all", title=MARKUP, description=MARKUP))
    with chromium() as driver:
        page = Page(driver, call(running, "ui")["url"], "overview")
        page.one(".inbox .meta", "proposes 1 subtask")
        page.click(".inbox a.button", "Review")
        page.one(".breakdown .node", "<img")
        page.type(".callout textarea", "Split it")
        page.click(".callout button", "Request changes")
        page.until(lambda: call(running, "show", node=goal)["stage"] == "ready", "the rejection")
        assert driver.title != "owned"

        propose(subtask("rates"), subtask("format"), subtask("page", after=["rates", "format"]))
        page.until(lambda: len(page.all(".breakdown .edge")) == 2, "the graph")
        page.one("ol.breakdown code", "rates.py")
        assert page.low_contrast("light") == []
        page.click(".callout button", "Approve")
        page.until(lambda: len(call(running, "ready")) == 2, "the approval")
