"""An evening in a real browser: a goal, its plan, comments on a diff, the budget and the stop."""

from __future__ import annotations

import base64
import json
import os

import pytest

from mesh.core.workers import job_session
from mesh.observe.processes import identity
from tests.cli.commands.screens import driver, land, look, page
from tests.cli.commands.web_ui import MARKUP, call, create
from tests.mesh.features.reporting.deliveries import BASE, REPOSITORY, commit_of
from tests.mesh.features.tasks.goals.planning import subtask

__all__ = ["driver", "page"]
pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(600)]

PASTE = """
const canvas = Object.assign(document.createElement('canvas'), {width: 80, height: 50});
Object.assign(canvas.getContext('2d'), {fillStyle: arguments[1]}).fillRect(0, 0, 80, 50);
const bytes = Uint8Array.from(atob(canvas.toDataURL().split(',')[1]), (c) => c.charCodeAt(0));
const clipboardData = new DataTransfer();
clipboardData.items.add(new File([bytes], arguments[0], {type: 'image/png'}));
document.querySelector('[name=description]')
  .dispatchEvent(new ClipboardEvent('paste', {clipboardData, bubbles: true}));
"""
PATCH = """\
diff --git a/cart.py b/cart.py
@@ -7,2 +7,2 @@
 def total(prices):
-    return sum(prices)
+    return round(sum(prices) * RATE, 2)
"""


@pytest.fixture
def project(running):
    create(running, "Notes", kind="project")
    call(
        running,
        "link",
        node=(shop := create(running, "Shop", kind="project")),
        repository=REPOSITORY,
    )
    return shop


def said(node, task):
    return "\n".join(it["text"] for it in call(node, "brief", node=task)["work_log"])


def test_a_goal_is_written_with_images_and_its_plan_is_edited(project, page, running):
    page.click("#new")
    page.type("[name=title]", "Show prices in the local currency")
    page.type("[name=acceptance_criteria]", "- The cart converts\nThe manual says so")
    page.click("[name=goal]")
    for name, colour in (("image.png", "teal"), ("image.png", "orange"), ("x" * 201, "red")):
        page.run(PASTE, name, colour)
    page.until(lambda: len(page.all(".chosen canvas")) == 3, "the previews")
    look(page, "goal")
    page.click(".editor button", "Create")
    page.one("#error", "so the task waits")
    assert call(running, "ready") == []
    page.click(".chosen li:last-child button")
    page.click(".editor button", "Create")
    page.one(".properties", "Ready")
    (goal,) = (it["id"] for it in call(running, "list", kind="task"))
    shown = call(running, "show", node=goal)
    assert shown["parent"] == project and shown["fields"]["breakdown"] is True
    assert shown["fields"]["acceptance_criteria"] == "- The cart converts\n- The manual says so"
    assert [it["name"] for it in shown["files"]] == ["image.png", "image-2.png"]

    call(running, "claim", node=goal, session="planner")
    plan = json.dumps([subtask("rates"), subtask("page", after=["rates"])])
    call(running, "done", node=goal, session="planner", subtasks=plan)
    page.click(".breakdown button", "Change criteria")
    page.type("[name=criteria]", f" {MARKUP}")
    page.type("[name=paths]", "\ntests/**")
    page.type(".callout .composer textarea", "Keep to cents")
    look(page, "plan")
    page.click(".callout button", "Approve")
    page.one("#error", "Save or cancel")
    page.click(".breakdown button", "Save")
    page.one(".breakdown code", "tests/**")
    page.click(".callout button", "Approve")
    (first,) = page.until(lambda: call(running, "ready"), "the approval")
    assert MARKUP in first["fields"]["acceptance_criteria"]
    brief = call(running, "brief", node=first["id"])
    assert "rates.py, tests/**" in brief["file_rules"][0] and len(brief["attachments"]) == 2
    assert said(running, first["id"]) == "Keep to cents"


def deliver_and_pass(node, task):
    own, commit = {"node": task, "session": "agent"}, commit_of(task)
    call(node, "claim", **own)
    call(node, "change_begin", **own, repository=REPOSITORY, target="main", via="origin")
    call(node, "change_record", **own, repository=REPOSITORY, base=BASE, commit=commit)
    patch = {"content": base64.b64encode(PATCH.encode()).decode(), "role": "patch"}
    call(node, "file_upload", **own, **patch, name="a.diff", meta={"commit": commit, "base": BASE})
    check = call(node, "done", **own, commit=commit, result="Converted the total.")["checked_by"]
    call(node, "ready", checks=True, runs_agent=True, claim=True, session="reviewer")
    call(node, "gate_verdict", node=check["id"], reviewed=["logic"], session="reviewer")
    verdict = "Approved: the total converts.\n\nNo test covers an empty cart."
    call(node, "done", node=check["id"], session="reviewer", result=verdict)


def test_line_comments_outlast_a_reload_and_go_as_one_request(page, running):
    call(running, "gate_add", name="logic", review="Is it right?", human=True)
    deliver_and_pass(running, task := create(running, "Convert the total"))
    page.one(".inbox .summary", "the total converts")
    look(page, "inbox")
    page.go(f"overview?task={task}&tab=changes")
    page.one(".callout .verdict", "No test covers an empty cart")
    for kind, text in (("removed", "Keep this for euros"), ("added", f"Use cents {MARKUP}")):
        page.click(f".{kind} button")
        page.type(f".{kind} + .line-note textarea", text)
    page.driver.refresh()
    page.one(".notes-bar", "2 line comments")
    page.one(".added + .line-note")
    look(page, "lines")
    page.click(".callout button", "Request changes")
    failure = page.until(lambda: call(running, "show", node=task)["failure"], "the rejection")
    parts = ("cart.py:8 (removed by", "Keep this for euros", "cart.py:8 (in", "* RATE", MARKUP)
    assert all(part in failure for part in parts)
    page.until(lambda: not page.all(".notes-bar, .line-note"), "the end of the drafts")

    deliver_and_pass(running, task)
    page.one(".callout .verdict")
    page.type(".callout textarea", "Later, rename it")
    page.click(".callout button", "Approve")
    page.until(lambda: call(running, "show", node=task)["stage"] == "landing", "the approval")
    land(running, task)
    page.one(".properties", "Done")
    page.one(".change-summary", "landed")
    page.click(".context button")
    page.type(".line-note textarea", "Call it basket")
    page.click(".notes-bar button", "Reopen")
    page.one(".properties", "Ready")
    assert all(text in said(running, task) for text in ("Later, rename it", "Call it basket"))


def test_the_budget_is_set_and_everything_is_stopped(project, page, running):
    call(running, "budget_set", node=project, tokens=9, per="week", hard=False)
    create(running, "Convert the total", under=project)
    call(running, "claim", node=create(running, "By hand", under=project), session="ada")
    page.click("#limits button", "Budget")
    page.type("#menu [name=cost]", "12.5")
    page.click("#menu [name=hard]")
    look(page, "budget")
    page.click("#menu button", "Set budget")
    page.one("#notice", "Budget set")
    (budget,) = call(running, "budget_show")
    assert (budget["hard"], budget["period_s"]) == (True, 7 * 86_400)
    assert budget["limits"] == {"cost_usd": 12.5, "tokens": 9, "runs": None}
    page.click("#limits button", "Stop all")
    look(page, "stop")
    page.click("#menu button", "Stop now")
    page.one("#notice", "stopping 0 tasks; 1 task cannot be stopped")
    assert call(running, "ready") == []
    page.one("#limits button", "resume")
    look(page, "stopped")
    page.click("#limits button", "resume")
    page.until(lambda: call(running, "ready"), "the resumption")


def test_the_overview_has_an_untaken_task_and_a_planners_assumption(project, page, running):
    call(
        running,
        "worker_claim",
        under=project,
        seconds=0,
        session=job_session(1, identity(os.getpid()), ""),
    )
    task, goal = (
        create(running, "Mend the footer"),
        create(running, "Prices", under=project, breakdown=True),
    )
    call(running, "claim", node=goal, session="planner")
    plan = {"subtasks": json.dumps([subtask("rates")]), "result": "Assumed: rates change daily"}
    call(running, "done", node=goal, session="planner", **plan)
    page.go("overview")
    page.one(".remark", "rates change daily")
    page.one(".inbox", "Mend the footer")
    look(page, "untaken")
    page.go(f"overview?task={task}")
    page.one(".callout", "outside /acme/Shop")


def test_the_browser_asks_before_it_leaves_an_upload(project, page):
    may_leave = "return dispatchEvent(new Event('beforeunload', {cancelable: true}))"
    page.run("""
        const send = fetch;
        window.fetch = async (address, options) => {
          if (options?.body instanceof Blob) await new Promise((go) => { window.proceed = go; });
          return send(address, options);
        };
    """)
    page.click("#new")
    page.type("[name=title]", "Fix the logo")
    page.run(PASTE, "image.png", "teal")
    page.one(".chosen canvas")
    page.click(".editor button", "Create")
    page.until(lambda: page.run("return 'proceed' in window"), "the upload")
    assert not page.run(may_leave)
    page.run("proceed()")
    page.one(".properties", "Ready")
    assert page.run(may_leave)
