"""The live page as people see it, over two nodes."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator

import pytest

from tests.browser import Browser, Page, chromium
from tests.cli.machine import APART, Machine

MARKUP = "<img src=x onerror=\"document.title='owned'\">"
FORMULA = "=1+1"
#: Keys, as the protocol of browsers' drivers has them.
TAB, ENTER, SHIFT, ESCAPE = "\ue004", "\ue007", "\ue008", "\ue00c"
#: A browser and two nodes, perhaps on a machine that has much else to do.
pytestmark = pytest.mark.timeout(400)


@pytest.fixture(scope="module")
def driver() -> Iterator[Browser]:
    """One browser for all of these; each node's page is a site of its own there."""
    with chromium() as found:
        yield found


def test_what_is_done_on_one_page_shows_on_the_other(
    driver: Browser, running: Machine, machine: Callable[[str], Machine]
) -> None:
    two = machine("two")
    two.ok("join", running.ok("invite")["ticket"], *APART)
    for title in (MARKUP, FORMULA, "Draw the logo"):
        running.ok("create", title)
    here, there = (Page(driver, node.ok("ui")["url"], has_clock=False) for node in (running, two))
    there.wait_for("Draw the logo", "ready")

    # Text stays text, and nothing of it has run.
    assert {here.column(MARKUP), here.column(FORMULA)} == {"ready"}
    assert not here.all("img") and "owned" not in driver.title

    for to, column in (("I work on it", "claimed"), ("Ready", "ready"), ("Blocked", "stuck")):
        here.move("Draw the logo", to)
        there.wait_for("Draw the logo", column)

    assert running.run("work", "--until-empty", "--", "true").returncode == 0
    for title in (MARKUP, FORMULA):
        here.wait_for(title, "ended")
        there.wait_for(title, "ended")

    two.ok("down")
    there.one("#live", "Reconnecting")
    two.ok("up")
    running.ok("create", "Made meanwhile")
    there.wait_for("Made meanwhile", "ready")
    there.one("#live", "Live")
    assert not [line for line in driver.get_log("browser") if "Content Security" in line["message"]]


def test_a_task_is_made_changed_found_and_taken_away(driver: Browser, running: Machine) -> None:
    running.ok("create", "web shop", "--kind", "project")
    page = Page(driver, running.ok("ui")["url"])
    page.one("#new").click()
    page.one("dialog [name=title]").send_keys("Draw the <b>logo</b>")
    page.one("dialog [name=under]").clear()
    page.one("dialog [name=under]").send_keys("/acme/web shop")
    page.one("dialog .main").click()
    page.one("dialog h2", "Draw the <b>logo</b>")
    (task,) = running.ok("list", "--kind", "task")
    assert task["path"].startswith("/acme/web shop/")

    page.one("dialog [data-act=edit]").click()
    page.one("dialog [name=description]").send_keys("in blue")
    page.one("dialog .main").click()
    page.one("dialog .text", "in blue")
    page.one("dialog [data-to=ended]").click()
    page.one("dialog .state", "completed")
    page.one("dialog [data-to=ready]").click()
    page.one("dialog .state", "pending")
    assert running.ok("show", task["id"])["fields"]["description"] == "in blue"

    page.one("dialog .close").click()
    page.one("#search input").send_keys("BLUE\n")
    page.one(".rows .title", "Draw the <b>logo</b>").click()
    page.one("dialog [data-act=archive]").click()
    page.until(lambda: running.ok("list", "--kind", "task") == [], "an empty list")
    page.one("#say button", "Undo").click()
    page.until(lambda: running.ok("list", "--kind", "task"), "the task where it was")
    assert running.ok("show", task["id"])["path"] == task["path"]


def test_messages_are_answered_and_what_failed_is_tried_again(
    driver: Browser, running: Machine
) -> None:
    running.ok("tell", "all", "May I <b>drop</b> the old table?", "--session", "fixer")
    running.ok("tell", "all", "The sandbox is down", "--session", "payer")
    for title in ("one", "two"):
        running.ok("create", title, "--set", "max_retries=0")
        running.ok("claim", f"/acme/{title}", "--session", "fixer")
        running.ok("fail", f"/acme/{title}", "--session", "fixer", "--reason", "no disk space")
    running.ok("escalation", "set", "@anna")
    running.ok("escalate", "/acme/one", "--reason", "buy a disk")
    page = Page(driver, running.ok("ui")["url"])
    page.one('.troubles [aria-label="I see to it: buy a disk"]').click()
    page.until(lambda: not page.all(".troubles"), "no trouble")
    assert running.ok("escalation", "show")["open"] == []
    page.one(".post .text", "May I <b>drop</b> the old table?")
    page.one('.post [aria-label^="Answer fixer"]').click()
    page.one(".post textarea").send_keys("No, rename it")
    page.one(".post form button").click()
    page.until(lambda: len(page.all(".post .text")) == 1, "one message")
    assert running.ok("inbox", "--session", "fixer")[0]["text"] == "No, rename it"
    page.one(".post .top button").click()
    page.until(lambda: not page.all(".post"), "no message")

    page.one(".card .bad", "no disk space")
    page.one('[data-act="again"]').click()
    page.wait_for("one", "ready")
    page.wait_for("two", "ready")


def test_dragging_and_mistakes_that_are_told_where_they_are_seen(
    driver: Browser, running: Machine
) -> None:
    running.ok("create", "Draw the logo")
    page = Page(driver, running.ok("ui")["url"])
    page.wait_for("Draw the logo", "ready")
    page.drag("Draw the logo", "stuck")
    page.wait_for("Draw the logo", "stuck")
    page.one("#new").click()
    page.one("dialog [name=title]").send_keys("x")
    page.one("dialog [name=under]").send_keys("nowhere")
    page.one("dialog .main").click()
    page.one("dialog #wrong", "nowhere")


def test_the_keyboard_alone_does_it(driver: Browser, running: Machine) -> None:
    page = Page(driver, running.ok("ui")["url"])
    page.one("h2", "No tasks yet")
    page.press_until(TAB, "New task")
    page.press(ENTER)
    page.one("dialog [name=title]").send_keys("Draw the logo" + ENTER)
    page.one("dialog h2", "Draw the logo")
    page.press(ESCAPE)
    page.wait_for("Draw the logo", "ready")
    page.press_until(TAB, "Move: Draw the logo")
    page.press(ENTER)
    page.press_until(TAB, "Done")
    page.press(ENTER)
    page.wait_for("Draw the logo", "ended")
    page.until(lambda: page.focus() == "Move: Draw the logo", "the focus where it was")
    page.press_until(SHIFT + TAB, "Draw the logo")
    page.press(ENTER)
    page.one("dialog .state", "completed")


def test_texts_can_be_read_by_day_and_by_night(driver: Browser, running: Machine) -> None:
    running.ok("create", "broken", "--set", "max_retries=0", "--set", "due=yesterday")
    running.ok("claim", "/acme/broken")
    running.ok("fail", "/acme/broken", "--reason", "no disk space")
    running.ok("create", "finished")
    running.ok("done", "/acme/finished", "--result", "all is well")
    running.ok("tell", "all", "hello", "--session", "fixer")
    page = Page(driver, running.ok("ui")["url"])
    page.one(".card .bad")
    for view in ("Tree", "Agents", "Board"):
        page.one("nav a", view).click()
        page.one("nav [aria-current]", view)
        assert not page.pale("light") + page.pale("dark")
    page.one(".card .title", "broken").click()
    page.one("dialog h2", "broken")
    assert not page.pale("light") + page.pale("dark")


def test_the_address_lets_in_one_browser_once(driver: Browser, running: Machine) -> None:
    url = running.ok("ui")["url"]
    Page(driver, url).one("h2", "No tasks yet")
    driver.execute_script("localStorage.clear()")
    Page(driver, url).one("h2", "not let in")


def test_a_node_starts_also_when_the_port_of_its_page_is_taken(founded: Machine) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        run = founded.run("up", *APART, "--http", f"127.0.0.1:{port}")
        assert run.returncode == 0 and "another program has the port" in run.stderr
        assert founded.ok("ui")["url"].startswith("http://127.0.0.1:")
