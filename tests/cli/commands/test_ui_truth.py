"""The pages show what is stored, and say what has really happened."""

import base64
from contextlib import closing
from datetime import datetime
from functools import partial
from zoneinfo import ZoneInfo

import pytest
import trio

import mesh
from mesh.storage.attempt_logs import LogWriter, log_path
from tests.browser import Page
from tests.cli.commands.fingers import TouchedPage
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import (  # noqa: F401 - fixtures
    Remote,
    browser,
    call,
    create,
    driver,
    fail,
    node,
)
from tests.cli.machine import LOOPBACK_ONLY
from tests.mesh.api.sdk.batch_runs import Worker, outcomes
from tests.mesh.features.reporting.scenes import task_in
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]

FORMULA = "Area = 2*15*10, see __init__.py"
PATCH = r"""diff --git "a/gr\303\266\303\237e.py" "b/gr\303\266\303\237e.py"
--- "a/gr\303\266\303\237e.py"
+++ "b/gr\303\266\303\237e.py"
@@ -1 +1 @@
-size = 1
+size = 2
diff --git a/a b/c d.txt b/a b/c d.txt
--- a/a b/c d.txt
+++ b/a b/c d.txt
@@ -1 +1 @@
-old
+new
diff --git "a/say \"hi\".txt" b/x b/greeting.txt
similarity index 100%
rename from "say \"hi\".txt"
rename to x b/greeting.txt
"""


@pytest.fixture
def page(driver, node):  # noqa: F811
    return Page(driver, call(node, "ui")["url"])


def stage_of(machine, task):
    return call(machine, "show", node=task)["stage"]


def join(founder, machine, name, *terms):
    member = machine(name)
    member.ok("join", founder.ok("invite", *terms)["ticket"], "--name", name, *LOOPBACK_ONLY)
    return member


def deliver(machine, task, commit):
    call(machine, "claim", node=task, session="agent")
    content = base64.b64encode(PATCH.encode()).decode()
    file = {"name": "change.patch", "role": "patch", "meta": {"commit": commit}}
    call(machine, "file_upload", node=task, content=content, **file)
    call(machine, "done", node=task, session="agent", commit=commit)


def test_only_markdown_is_rendered(node, page):  # noqa: F811
    with mesh.connect(home=node.home) as m:
        task = m.create("Measure", set={"description": "Be **exact**"})
        m.serve(lambda it: f"{it.ask('How?')}!", under="/", until_empty=True)
        m.answer(task, FORMULA)
        m.serve(lambda it: f"{it.ask('How?')}!", under="/", until_empty=True)
        call(node, "comment", node=task.id, text=f"{FORMULA}?")
    page.go(f"board?task={task.id}")
    page.one(".description strong", "exact")
    assert page.texts("dialog .text")[-3:] == ["How?", FORMULA, f"{FORMULA}?"]
    page.one('[data-key="result 0"]', f"{FORMULA}!")
    assert page.texts(".card .reason") == [f"{FORMULA}!"]


def test_a_drag_reports_what_has_happened(node, page):  # noqa: F811
    tasks = {
        scene: trio.run(partial(task_in, Remote(node), scene))
        for scene in ("dependent", "landing", "deferred", "landed_revert")
    }
    call(node, "dep_add", node=tasks["deferred"], on=tasks["dependent"])
    revert = call(node, "show", node=tasks["landed_revert"])["title"]
    page.go("board")
    for title, column, line, words in (
        ("dependent", "ready", "#error", "Nothing was changed. dependent: Waiting, since it"),
        ("dependent", "review", "#error", "only when its agent delivers it"),
        ("landing", "waiting", "#error", "Nothing was changed. landing: Landing"),
        ("deferred", "ready", "#notice", "deferred: Waiting, since it"),
        (revert.replace('"', '\\"'), "ready", "#error", "is not made twice"),
    ):

        def is_told(title=title, column=column, line=line, words=words):
            if words not in page.texts(line)[0]:
                page.drag_once(title, column)
            return words in page.texts(line)[0]

        page.until(is_told, words)
    found = [stage_of(node, task) for task in tasks.values()]
    assert found == ["waiting", "landing", "waiting", "done"]


@pytest.mark.parametrize("way_out", ["Cancel", "✕"])
def test_a_task_whose_upload_has_failed_is_taken_back(node, page, tmp_path, way_out):  # noqa: F811
    (tmp_path / "notes.txt").write_text("Notes")
    page.run("""
        const send = fetch;
        window.fetch = (address, options) => (options?.body instanceof Blob
          ? Promise.resolve(new Response('', { status: 413 })) : send(address, options));
    """)
    page.click("#new")
    page.type("[name=title]", "Fix the logo")
    page.type("[type=file]", str(tmp_path / "notes.txt"))
    page.click(".editor button", "Create")
    page.one("#error", "is not attached")
    page.click(".editor button", way_out)
    wait_until(lambda: call(node, "list", kind="task") == [], "the task's removal")


def test_words_for_a_time_are_in_the_browsers_zone(node, page):  # noqa: F811
    zone = "Pacific/Auckland"
    page.driver.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": zone})
    page.click("#new")
    page.type("[name=title]", "Call back")
    page.type("[name=due]", "tomorrow 17:00")
    page.click(".editor button", "Create")
    [task] = wait_until(lambda: call(node, "list", kind="task"))
    due = datetime.fromisoformat(task["fields"]["due"]).astimezone(ZoneInfo(zone))
    assert (due.hour, due.minute) == (17, 0)


def test_line_comments_name_their_file_and_outlast_a_delivery(node, page, machine):  # noqa: F811
    task = create(node, "Resize")
    call(node, "gate_add", name="eyes", human=True, on=task)
    deliver(node, task, "1" * 40)
    page.go(f"overview?task={task}&tab=changes")
    page.one(".diff .added")
    assert page.texts(".file summary code") == ["größe.py", "a b/c d.txt", "x b/greeting.txt"]
    assert page.texts(".file summary .meta")[-1] == 'rename from say "hi".txt'
    page.click(".diff .added button")
    page.type(".line-note textarea", "Why two?")

    call(node, "review", node=task, reject="Again", person=True)
    call(node, "defer", node=task, until="now")
    deliver(node, task, "2" * 40)
    page.one(".change-summary", "2" * 10)
    page.one(".earlier-notes", "größe.py:1")
    page.one(".earlier-notes", "Why two?")
    assert not page.all('.inbox [data-act="approve"]')
    look(page, "earlier-notes")

    observer = join(node, machine, "olga", "--role", "observer")
    other = Page(page.driver, call(observer, "ui")["url"], f"overview?task={task}&tab=changes")
    other.one(".diff .added")
    assert not other.all(".diff button")


def test_each_of_two_runs_with_one_number_has_its_log(node, page, machine):  # noqa: F811
    task = create(node, "Twice")
    ben = join(node, machine, "ben")
    ben.ok("down")
    for member in node, ben:
        member.ok("claim", task, "--session", "agent")
        with closing(LogWriter(log_path(member.home, task, 1))) as log:
            log.write(f"the log of {member.home.name}\n")
        member.ok("done", task, "--session", "agent")
    ben.ok("up", *LOOPBACK_ONLY)
    wait_until(lambda: len(call(node, "show", node=task)["attempts"]) == 2)
    for run, name in (2, "ben"), (1, "anna"):
        page.go(f"overview?task={task}")
        page.click(f'[aria-label="Log of run {run}"]')
        page.one(".log", f"the log of {name}")


def test_a_finished_goal_has_a_graph_of_all_its_subtasks(node, page):  # noqa: F811
    goal = create(node, "Launch")
    first, alone = (create(node, title, under=goal) for title in ("Design", "Announce"))
    for task in first, alone, create(node, "Build", under=goal, after=[first]), goal:
        call(node, "done", node=task)
    page.go(f"overview?task={goal}")
    page.click("dialog a", "Graph")
    page.one(".canvas .node")
    assert sorted(page.texts(".canvas .node title")) == ["Announce", "Build", "Design"]


def test_a_batch_opens_at_its_top_and_a_double_click_asks_once(driver, node):  # noqa: F811
    def refuse(_task):
        raise mesh.Fail("No")

    with mesh.connect(home=node.home) as m:
        swarm = m.create("Reviews", kind="swarm")
        with Worker(node.home, swarm, refuse):
            outcomes(m, list(range(40)), swarm, "march")
    page = TouchedPage(driver, call(node, "ui")["url"], "overview")
    page.resize("phone")
    page.one(".batch a.title", "march")
    assert page.run(
        "const it = document.querySelector('main'); it.scrollTop = 300; return it.scrollTop"
    )
    page.click(".batch a.title", "march")
    page.one(".batch-rows")
    assert page.run("return document.querySelector('main').scrollTop") == 0
    page.tap("button", "Retry 40 failed")()
    page.one("#menu", "Retry all of these failed tasks?")
    assert len(call(node, "list", stage="failed")) == 40


def test_a_machine_that_has_stopped_or_was_removed_is_no_trouble(node, page, machine):  # noqa: F811
    members = [join(node, machine, name) for name in ("ben", "cleo")]
    wait_until(lambda: len(call(node, "heartbeats")) == 2)
    members[0].ok("down")
    node.ok("revoke", "cleo", "--yes")
    page.go("mesh")
    expected = ["This machine", "Stopped", "Removed"]
    page.until(lambda: page.texts('[data-name="Link"]') == expected, "the links")
    assert not page.all(".alerts")
    look(page, "stopped-machines")
    members[0].ok("up", *LOOPBACK_ONLY)
    page.until(lambda: "Stopped" not in page.texts('[data-name="Link"]'), "its return")


def test_a_pattern_with_braces_stays_one(node, page):  # noqa: F811
    goal = create(node, "Document it", breakdown=True)
    call(node, "claim", node=goal, session="planner")
    plan = '[{"title": "Write", "acceptance": "It reads well", "files": ["README.md"]}]'
    call(node, "done", node=goal, session="planner", subtasks=plan)
    page.go(f"overview?task={goal}")
    page.click("button", "Change criteria or files")
    page.type("[name=paths]", "\ndocs/{a,b}.md")
    page.click(".editor button", "Save")
    expected = ["README.md", "docs/{a,b}.md"]
    page.until(lambda: page.texts("ol.breakdown .meta code") == expected, "the patterns")
