"""The web UI in a real browser, against real nodes."""

from __future__ import annotations

import base64
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.browser import Browser, Page
from tests.cli.commands.web_ui import MARKUP, PNG, browser, call, create, driver, fail, working
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.ports import free_address

__all__ = ["browser", "driver"]


#: Keys in the WebDriver protocol.
TAB, ENTER, SHIFT, ESCAPE = "\ue004", "\ue007", "\ue008", "\ue00c"
#: It asks, delivers a draft, and delivers the final text after the rejection. The test holds the
#: first run until it has seen the output, through a file that `$1` names.
AGENT = """
task=$(cat)
case $task in
  *"Say please"*) echo "please, in blue" > logo.txt ;;
  *"Make it blue"*) echo "in blue" > logo.txt ;;
  *) echo "thinking about colours"
     while [ ! -e "$1" ]; do sleep 0.1; done
     "$2" -m cli ask "$MESH_TASK_ID" 'Which **colour**?' ;;
esac
"""
pytestmark = [pytest.mark.integration, pytest.mark.timeout(600)]


def upload(machine: Machine, task: str, name: str, text: str, **args: Any) -> None:
    content = base64.b64encode(text.encode()).decode()
    call(machine, "file_upload", node=task, name=name, content=content, **args)


def git(folder: Path, *arguments: str) -> str:
    command = ["git", "-c", "user.name=Ada", "-c", "user.email=ada@example.invalid", *arguments]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True).stdout


def test_a_question_an_answer_a_rejection_an_approval_and_the_landing(
    driver: Browser, running: Machine, machine: Callable[[str], Machine], tmp_path: Path
) -> None:
    two, clone, seen = machine("two"), tmp_path / "clone", tmp_path / "seen"
    two.ok("join", call(running, "invite")["ticket"], "--name", "two", *LOOPBACK_ONLY)
    git(tmp_path, "init", "--bare", "--initial-branch=main", "origin")
    git(tmp_path, "clone", "origin", "clone")
    git(clone, "commit", "--allow-empty", "-m", "Start")
    git(clone, "push", "origin", "HEAD:main")
    git(clone, "config", "user.name", "Ada")
    git(clone, "config", "user.email", "ada@example.invalid")
    call(running, "gate_add", name="look", human=True)
    task = create(running, "Draw the logo")
    page = Page(driver, call(running, "ui")["url"], f"overview?task={task}&tab=log")
    landing = ("--worktree", "--land", "main", "--check", "grep please logo.txt")

    with working(two, clone, *landing, "--", "sh", "-c", AGENT, "sh", str(seen), sys.executable):
        page.one(".log", "thinking about colours")
        seen.touch()
        page.click("dialog .close")
        page.one(".inbox .text", "Which **colour**?")
        page.type(".inbox textarea", "Make it blue")
        page.click(".inbox button", "Answer")

        page.click(".inbox a.button", "Review")
        page.one(".diff .added", "in blue")
        page.type(".callout textarea", "Say please")
        page.click(".callout button", "Request changes")
        page.one(".diff .added", "please, in blue")
        assert "logo.txt" not in git(tmp_path / "origin", "ls-tree", "main")
        page.click(".callout button", "Approve")

        page.one(".change-summary", "landed on main")
        page.one(".check", "Check passed")
    assert git(tmp_path / "origin", "show", "main:logo.txt") == "please, in blue\n"
    page.click(".tabs a", "Activity")
    for text in ("stopped to ask", "Make it blue", "was sent back", "Say please", "succeeded"):
        page.one(".timeline", text)
    page.click("dialog .close")
    page.one('[aria-label="Done"] .title', "Draw the logo")
    page.go("mesh")
    page.one(".topology", "two")
    page.one('[aria-label="Workers"] tbody', "two")


@pytest.mark.full
def test_a_node_that_is_cut_off_warns_until_it_has_caught_up(
    driver: Browser, running: Machine, machine: Callable[[str], Machine]
) -> None:
    two = machine("two")
    create(running, "Draw the logo")
    two.ok("join", call(running, "invite")["ticket"], *LOOPBACK_ONLY)
    two.ok("down")
    running.ok("down")
    address = free_address()
    two.ok("up", "--listen", address)
    page = Page(driver, call(two, "ui")["url"], "overview")
    page.one(".stale", "reaches no other machine")
    assert "Nothing needs you" not in page.texts('[aria-label="Inbox"]')[0]
    running.ok("up", "--peer", address)
    page.one('[aria-label="Inbox"]', "Nothing needs you")
    assert not page.all(".stale")


@pytest.mark.full
def test_a_page_follows_another_node_and_survives_a_restart(
    driver: Browser, running: Machine, machine: Callable[[str], Machine]
) -> None:
    two = machine("two")
    two.ok("join", call(running, "invite")["ticket"], *LOOPBACK_ONLY)
    address = free_address()
    two.ok("down")
    two.ok("up", "--http", address)
    create(running, "Draw the logo")
    here, there = (
        Page(driver, call(node, "ui")["url"], "board", has_clock=False) for node in (running, two)
    )
    here.wait_for("Draw the logo", "ready")
    here.drag("Draw the logo", "stuck")
    for page in (there, here):
        page.wait_for("Draw the logo", "stuck")
    for entry, column in (("Ready", "ready"), ("Claim for myself", "claimed")):
        here.move("Draw the logo", entry)
        for page in (there, here):
            page.wait_for("Draw the logo", column)

    assert there.run("return location.host") == address
    two.ok("down")
    there.one("#live", "Reconnecting")
    two.ok("up", "--http", address)
    create(running, "Created meanwhile")
    there.wait_for("Created meanwhile", "ready")
    there.one("#live", "Live")


@pytest.mark.full
def test_markup_stays_inert_everywhere(driver: Browser, running: Machine) -> None:
    description = f"{MARKUP}\n\n[a](javascript:void(0)) ![b](http://127.0.0.1:1/b.png) **bold**"
    fields = {"description": f"{description}\n```html\n{MARKUP}\n```", "labels": "<img src=x>"}
    task = create(running, MARKUP, set=fields)
    create(running, "next", after=[task])
    call(running, "gate_add", name="look", human=True)
    printing = ("work", "--until-empty", "--", "printf", "%s", MARKUP)
    assert running.run(*printing).returncode == 0
    commit = {"commit": "a" * 40}
    call(running, "review", node=task, reject=MARKUP, person=True)
    call(running, "claim", node=task, session="agent")
    patch = f"diff --git a/x b/<img src=x>.html\n@@ -0,0 +1 @@\n+{MARKUP}\n"
    upload(running, task, "change.patch", patch, role="patch", meta=commit)
    call(running, "done", node=task, session="agent", result=MARKUP, **commit)
    upload(running, task, "<img src=x>.html", MARKUP)
    upload(running, task, "picture.svg", '<svg onload="document.title=`owned`"/>')
    call(running, "file_upload", node=task, name="dot.png", content=PNG)

    page = Page(driver, call(running, "ui")["url"])
    for view, selector, text in (
        ("overview", ".inbox .title", MARKUP),
        ("board", ".card .title", MARKUP),
        ("graph", ".blockers", MARKUP),
        (f"list?task={task}", ".description pre .token-tag", "img"),
        (f"list?task={task}&tab=changes", ".diff .added", MARKUP),
        (f"list?task={task}&tab=log&run=1", ".log", MARKUP),
        (f"list?task={task}&tab=files", ".file .output", MARKUP),
        (f"list?task={task}&tab=files", ".preview canvas", ""),
    ):
        page.go(view)
        page.one(selector, text)
        assert not page.all(":is(main, nav, dialog) :is(img, script, [onload], [href^=java])")
        assert "owned" not in driver.title
    loaded = page.run("return performance.getEntriesByType('resource').map(({name}) => name)")
    assert all(url.startswith(page.run("return location.origin")) for url in loaded)


@pytest.mark.full
def test_a_task_is_created_edited_found_and_archived(driver: Browser, running: Machine) -> None:
    create(running, "web shop", kind="project")
    page = Page(driver, call(running, "ui")["url"])
    page.click("#new")
    page.type("dialog [name=title]", "Draw the <b>logo</b>")
    page.type("dialog [name=under]", "nowhere")
    page.click("dialog .primary")
    page.one("dialog #error", "nowhere")
    page.one("dialog [name=under]").clear()
    page.type("dialog [name=under]", "/acme/web shop")
    page.click("dialog .primary")
    page.one("dialog h2", "Draw the <b>logo</b>")
    (task,) = call(running, "list", kind="task")
    assert task["path"].startswith("/acme/web shop/")

    page.click("dialog [data-act=edit]")
    page.type("dialog [name=description]", "in *blue*")
    page.click("dialog .primary")
    page.one("dialog .description em", "blue")
    for action, stage in (("Mark done", "Done"), ("Reopen", "Ready")):
        page.click("dialog button", action)
        page.one("dialog .stage", stage)

    page.click("dialog .close")
    page.until(lambda: "task=" not in driver.current_url, "the closed sheet")
    page.type("#search input", "BLUE\n")
    page.click('[aria-label="Results"] .title', "Draw the <b>logo</b>")
    page.click("dialog [data-act=archive]")
    page.until(lambda: call(running, "list", kind="task") == [], "an empty list")
    page.click("#notice button", "Undo")
    page.until(lambda: call(running, "list", kind="task"), "the restored task")
    assert call(running, "show", node=task["id"])["path"] == task["path"]


@pytest.mark.full
def test_the_inbox_and_the_alerts_can_be_cleared(driver: Browser, running: Machine) -> None:
    call(running, "tell", to="all", text="May I drop the old table?", session="fixer")
    call(running, "tell", to="all", text="The sandbox is down", session="payer")
    failed = [fail(running, title, "no disk space") for title in ("one", "two")]
    running.ok("escalation", "set", "@anna")
    running.ok("escalate", failed[0], "--reason", "buy a disk")
    conflict = "<<<<<<< concurrent edit\nred\n=======\nblue\n>>>>>>> concurrent edit\n"
    edited = create(running, "edited", set={"description": f"Paint it\n{conflict}today"})
    page = Page(driver, call(running, "ui")["url"])
    page.click('[aria-label="Resolve edited"]')
    page.click(".conflict button", "Keep the right")
    page.one("#notice", "Conflict resolved")
    assert call(running, "show", node=edited)["fields"]["description"] == "Paint it\nblue\ntoday"
    page.click("dialog .close")
    page.until(lambda: "Conflicts" not in page.texts(".inbox")[0], "no conflicts")
    page.click(".alerts summary", "Buy a disk")
    page.click('[aria-label="Acknowledge: buy a disk"]')
    page.until(lambda: not page.all('[data-act="acknowledge"]'), "no escalation")
    assert call(running, "escalation_show")["open"] == []

    page.click('[aria-label^="Reply to fixer"]')
    page.type(".inbox textarea", "No, rename it")
    page.click(".inbox button", "Send")
    page.until(lambda: "old table" not in page.texts(".inbox")[0], "the answered message gone")
    assert call(running, "inbox", session="fixer")[0]["text"] == "No, rename it"
    page.one(".inbox .summary", "no disk space")
    page.click(".inbox button", "Mark all as read")
    page.until(lambda: "Messages" not in page.texts(".inbox")[0], "no messages")
    page.click(".inbox button", "Retry all failed")
    page.click("#menu button", "Retry them")
    page.one('[aria-label="Inbox"]', "Nothing needs you")
    assert [call(running, "show", node=task)["stage"] for task in failed] == ["ready", "ready"]


@pytest.mark.full
def test_filters_saved_views_and_bulk_actions(driver: Browser, running: Machine) -> None:
    web = [create(running, title, set={"labels": "web"}) for title in ("header", "footer")]
    other = create(running, "database")
    page = Page(driver, call(running, "ui")["url"], "list")

    def wait_for_rows(*titles: str) -> None:
        page.until(lambda: sorted(page.texts(".task-row .title")) == sorted(titles), str(titles))

    page.click("[name=label] option", "web")
    wait_for_rows("header", "footer")
    assert "label=web" in driver.current_url
    page.click("button", "Save view")
    page.type("#menu input", "Web work\n")
    page.type("#filter", "foot")
    page.until(lambda: "text=foot" in driver.current_url, "the filter in the address")
    wait_for_rows("footer")
    page.click(".filters a", "Clear")
    wait_for_rows("header", "footer", "database")
    page.click("nav a", "Web work")
    wait_for_rows("header", "footer")

    page.click(".group-title input")
    page.click(".bulk button", "Pause")
    page.click("#menu button", "Pause 2 tasks")
    page.one("#notice", "2 tasks changed")
    stages = [call(running, "show", node=task)["stage"] for task in (*web, other)]
    assert stages == ["paused", "paused", "ready"]
    for action, stage in (("Pause all", "paused"), ("Resume", "ready")):
        page.click(".heading button", action)
        page.until(lambda: call(running, "show", node=other)["stage"] == stage, stage)  # noqa: B023


@pytest.mark.full
def test_the_keyboard_is_enough(driver: Browser, running: Machine) -> None:
    page = Page(driver, call(running, "ui")["url"])
    page.one("h3", "No tasks yet")
    page.press("gb")
    page.one("h2", "Board")
    page.press("c")
    page.type("dialog [name=title]", "Draw the logo" + ENTER)
    page.one("dialog h2", "Draw the logo")
    page.press(ESCAPE)
    page.until(lambda: "task=" not in driver.current_url, "the closed sheet")
    page.wait_for("Draw the logo", "ready")
    assert page.press("j") == "Draw the logo"
    page.press("x")
    page.one(".bulk", "1 selected")
    page.press_until(TAB, "Move: Draw the logo")
    page.press(ENTER)
    page.press_until(TAB, "Done")
    page.press(ENTER)
    page.wait_for("Draw the logo", "ended")
    page.until(lambda: page.focus() == "Move: Draw the logo", "the focus on the moved card")
    page.press_until(SHIFT + TAB, "Draw the logo")
    page.press(ENTER)
    page.one("dialog .stage", "Done")


@pytest.mark.full
def test_every_view_is_readable_and_fits_a_phone(driver: Browser, running: Machine) -> None:
    broken = fail(running, "broken", "Traceback:\n  " + "long " * 50 + "\nOSError: no disk space")
    create(running, "next", after=[broken], priority="0", set={"due": "yesterday", "labels": "web"})
    call(running, "done", node=create(running, "finished"), result="all is well")
    call(running, "ask", node=create(running, "unclear"), text="Which `port`?", session="fixer")
    page = Page(driver, call(running, "ui")["url"])
    phone = {"width": 390, "height": 844, "deviceScaleFactor": 1, "mobile": False}
    driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", phone)
    for view, selector in (
        ("overview", '[aria-label="Done"]'),
        ("board", ".card .bad"),
        ("list", ".task-row"),
        ("graph", "a.node"),
        ("mesh", ".plot canvas"),
        ("tree", ".row"),
        (f"tree?task={broken}", ".callout pre"),
    ):
        page.go(view)
        page.one(selector)
        assert not page.low_contrast("light") + page.low_contrast("dark"), view
        scrolled = "document.querySelector('dialog[open]') ?? document.querySelector('main')"
        assert page.run(f"const one = {scrolled}; return one.scrollWidth <= one.clientWidth"), view


@pytest.mark.new_interpreter
@pytest.mark.full
def test_an_address_signs_in_one_browser_once(driver: Browser, running: Machine) -> None:
    url = call(running, "ui")["url"]
    Page(driver, url).one("h3", "No tasks yet")
    driver.execute_script("localStorage.clear()")
    Page(driver, url).one("h3", "not signed in")


def test_a_node_starts_even_if_the_port_of_its_ui_is_taken(founded: Machine) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        run = founded.run("up", *LOOPBACK_ONLY, "--http", f"127.0.0.1:{port}")
        assert run.returncode == 0 and "another program has the port" in run.stderr
        assert founded.ok("ui")["url"].startswith("http://127.0.0.1:")
