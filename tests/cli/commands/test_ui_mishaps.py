"""Mishaps that users have reported of other web UIs. A comment names each report on GitHub."""

import pytest

from tests.cli.commands.fingers import TouchedPage
from tests.cli.commands.web_ui import browser, call, create, driver  # noqa: F401 - fixtures
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]
CONTROL_ENTER = "\ue009\ue007\ue000"
COMMENT = ".composer textarea"
_FILL_STORAGE = """
for (let size = 2 ** 23; size >= 1; size /= 2) {
  try { sessionStorage.setItem(`ballast ${size}`, "x".repeat(size)); } catch {}
}
"""


def comments(node, task):
    return [it["text"] for it in call(node, "show", node=task)["fields"].get("comments", ())]


def open_task(page, node, title, **arguments):
    task = create(node, title, **arguments)
    page.go(f"list?task={task}")
    page.one("dialog h2", title)
    return task


def close_task(page):
    page.click("dialog .close")
    page.until(lambda: "task=" not in page.driver.current_url, "the closed sheet")


def test_a_text_is_sent_once_and_is_never_lost(driver, running):  # noqa: F811
    page = TouchedPage(driver, call(running, "ui")["url"])

    a_slow_comment(page, running)
    a_draft_stays_with_its_task(page, running)
    a_retry_after_another_write_and_a_reload(page, running)
    a_full_storage(page, running)


def a_slow_comment(page, node):
    # exercism/exercism#2221: the shortcut sends twice. runbox/runbox7#58: a sent draft returns.
    task = open_task(page, node, "Logo")
    with page.slow_responses():
        page.type(COMMENT, f"Why red?{CONTROL_ENTER}{CONTROL_ENTER}")
        page.click(".tabs a", "History")
        page.until(lambda: not page.all(".composer"), "the history")
        page.click(".tabs a", "Activity")
        page.type(COMMENT, " And why")
    page.until(lambda: page.value(COMMENT) == "And why", "the rest of the text")
    assert comments(node, task) == ["Why red?"]


def a_draft_stays_with_its_task(page, node):
    # loomio/loomio#3302: a draft appears in another thread.
    address = page.driver.current_url
    open_task(page, node, "Banner")
    assert page.value(COMMENT) == ""
    page.driver.get(address)
    page.reload()
    assert page.value(COMMENT) == "And why"


def a_retry_after_another_write_and_a_reload(page, node):
    # IsThereAnyDeal/IsThereAnyDeal-Issues#232: a reload after a gateway's timeout posts twice.
    task = open_task(page, node, "Footer")
    page.type(COMMENT, "Smaller")
    page.lose_responses(is_lossy=True)
    page.click("dialog button", "Comment")
    page.one("#error", "safely try again")
    page.lose_responses(is_lossy=False)
    page.click(".side button", "Pause")
    page.one("#notice", "Paused")
    page.reload()
    page.click("dialog button", "Comment")
    page.until(lambda: page.value(COMMENT) == "", "the sent comment")
    assert comments(node, task) == ["Smaller"]


def a_full_storage(page, node):
    # jsfiddle/jsfiddle-users#1140: a full storage breaks the editor.
    close_task(page)
    page.run(_FILL_STORAGE)
    page.click("#new")
    page.type("dialog [name=title]", "Header")
    page.click("dialog button", "Create")
    page.one("dialog h2", "Header")


def test_a_stale_page_undoes_nobodys_work(driver, running):  # noqa: F811
    page = TouchedPage(driver, call(running, "ui")["url"])

    a_stale_status(page, running)
    a_stale_budget(page, running)
    a_stale_list_of_dependencies(page, running)
    a_filter_hides_a_selected_task(page, running)
    a_held_key_confirms_nothing(page, running)


def a_stale_status(page, node):
    # go-gitea/gitea#32070: a board that is out of date moves a card back.
    task = open_task(page, node, "Logo", set={"status": "blocked"})
    # Copies of the buttons stand for a page that gets no news.
    copy = "document.getElementById('sheet').append(arguments[0].cloneNode(true))"
    for text in ("Unblock", "Mark done"):
        page.run(copy, page.one(".side button", text))
    call(node, "reopen", node=task)
    call(node, "claim", node=task, session="agent")
    page.click("#sheet > button", "Unblock")
    page.one("#error", "“running” by now")
    call(node, "cancel", node=task)
    page.click("#sheet > button", "Mark done")
    page.one("#error", "“cancelled” by now")
    assert call(node, "show", node=task)["stage"] == "cancelled"
    close_task(page)
    page.reload()


def a_stale_budget(page, node):
    # waffleio/waffle.io#2735: a form also writes back the fields that it has not changed.
    call(node, "budget_set", node="/", cost=50, runs=100)
    page.click("#limits button", "Budget")
    page.fill("#menu [name=runs]", "200")
    call(node, "budget_set", node="/", cost=5)
    page.click("#menu button", "Set budget")
    page.one("#notice", "Budget set")
    limits = call(node, "budget_show", node="/")[0]["limits"]
    assert (limits["cost_usd"], limits["runs"]) == (5, 200)


def a_stale_list_of_dependencies(page, node):
    # MayamaTakeshi/redmine_rt#53: a live update replaces what is being edited.
    old, ours, theirs = (create(node, title) for title in ("old", "ours", "theirs"))
    task = open_task(page, node, "Banner", after=[old])
    page.click("dialog [data-act=edit]")
    page.fill("[name=depends_on]", ours)
    call(node, "update", node=task, add={"depends_on": theirs})
    page.click("dialog button", "Save")
    page.one("#notice", "Saved")
    assert set(call(node, "show", node=task)["fields"]["depends_on"]) == {ours, theirs}
    close_task(page)


def a_filter_hides_a_selected_task(page, node):
    # inception-project/inception#3622: a bulk action also changes what a filter hides.
    shown = create(node, "Shown", set={"labels": "web"})
    page.one('[aria-label="Ready"] .task-row', "Shown")
    page.click('[aria-label="Ready"] .group-title input')
    page.go("list?label=web")
    page.one(".bulk", "1 selected")
    page.click(".bulk button", "Pause")
    page.click("#menu button", "Pause 1 task")
    page.one("#notice", "1 task changed")
    assert [it["id"] for it in call(node, "list", stage="paused")] == [shown]


def a_held_key_confirms_nothing(page, node):
    # neagle/gokibitz#5: a repeated Enter key acts twice.
    page.run("arguments[0].focus()", page.one("#limits button", "Stop all"))
    key = {"type": "keyDown", "key": "Enter", "windowsVirtualKeyCode": 13, "text": "\r"}
    page.driver.execute_cdp_cmd("Input.dispatchKeyEvent", key)
    page.one("#menu", "Stop everything?")
    later_s = page.run("return Date.now() / 1000 + 2")
    repeated = {**key, "autoRepeat": True, "timestamp": later_s}
    page.driver.execute_cdp_cmd("Input.dispatchKeyEvent", repeated)
    assert page.one("#menu button").text == "Stop now"
    page.driver.execute_cdp_cmd("Input.dispatchKeyEvent", {**key, "timestamp": later_s + 1})
    wait_until(lambda: call(node, "show", node="/")["status"] == "paused", "the stop")
