"""Deciding on a goal's breakdown in a real browser."""

from __future__ import annotations

import json

import pytest

from tests.browser import Page, chromium
from tests.cli.commands.web_ui import MARKUP, call, create
from tests.cli.machine import Machine
from tests.mesh.features.tasks.goals.planning import subtask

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


def test_verdicts_and_requests_are_shown_and_decided(running: Machine) -> None:
    def propose(goal: str, ref: str, **more: str) -> None:
        call(running, "claim", node=goal, session="planner")
        plan = json.dumps([subtask(ref)])
        call(running, "done", node=goal, session="planner", subtasks=plan, **more)

    def worked(title: str, *, judge: bool) -> str:
        goal = create(running, title, breakdown=True, judge=judge)
        propose(goal, f"part{len(title)}")
        call(running, "review", node=goal, approve=True)
        call(running, "done", node=call(running, "ready", under=goal)[0]["id"], session="worker")
        return goal

    worked("Tidy the manual", judge=False)
    met, unmet = worked("Convert prices", judge=True), worked("Export invoices as PDF", judge=True)
    call(running, "claim", node=met, session="judge")
    basis = call(running, "brief", node=met)["planning"]["judging"]["basis"]
    evidence = f"Both hold.\n\n1. `cart.py:12` converts each price.\n2. {MARKUP}"
    call(running, "done", node=met, session="judge", met=basis, result=evidence)
    propose(unmet, "fonts", result="Umlauts are missing from the PDF.")
    asker = create(running, "Add an entry point")
    call(running, "plan_add", on=asker, phase=["work: src/**"])
    call(
        running, "ask", node=asker, session="worker", text="It is declared there.\nFILES: setup.cfg"
    )
    found = create(running, "Mention it in the manual", under=asker, follow_up=True)

    with chromium() as driver:
        page = Page(driver, call(running, "ui")["url"], "overview")
        verdicts = {"met", "not met", "not judged"}
        page.until(lambda: verdicts <= set(page.texts(".tag")), "the three verdicts")
        assert page.low_contrast("light") == []
        page.click(".inbox a", "Convert prices")
        page.one(".callout", "converts each price")
        assert driver.title != "owned"
        for task, title, button, stage in (
            (asker, "Add an entry point", "Grant", "ready"),
            (found, "Mention it in the manual", "Approve", "waiting"),
        ):
            page.click("#sheet .close")
            page.click(".inbox a", title)
            page.one(".callout button", button)
            page.click(".callout button", button)
            page.until(lambda t=task, s=stage: call(running, "show", node=t)["stage"] == s, button)
