"""The web UI does what the person has meant, and keeps what they have typed."""

import re
import sys
import threading

import pytest

import mesh
from tests.cli.commands.fingers import SIZES, TouchedPage
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import browser, call, create, driver, fail  # noqa: F401 - fixtures

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]
ESCAPE = "\ue00c"
CHECK = (sys.executable, "-m", "cli", "gate", "check")
_IS_IN_VIEW = """
const {left, right} = arguments[0].getBoundingClientRect();
return left >= 0 && right <= innerWidth;
"""
#: Puts a control under a point, and notes whether a press gets through.
_PLACE = """
const [control, x, y] = arguments;
Object.assign(control.style, {position: "fixed", left: `${x - 9}px`, top: `${y - 9}px`});
window.isPressed = document.elementFromPoint(x, y) !== control;
control.addEventListener("click", () => { window.isPressed = true; });
"""


def refund(task):
    task.step("assess", lambda: task.spend(0.25))
    return task.confirm("Refund order 17?")


def conversation(task):
    return task.receive() if task.input else task.restart("again")


def test_an_employee_answers_for_several_tenants(driver, running):  # noqa: F811
    with mesh.connect(home=running.home) as m:
        swarm = m.create("Shop", kind="swarm")
        m.set_tenants(swarm)
        for tenant in ("acme", "globex", "hooli"):
            m.create("order 17", under=swarm, tenant=tenant)
            m.serve(refund, under=swarm, until_empty=True)
        m.create("Chat", under=swarm, tenant="acme")
        m.serve(conversation, under=swarm, until_empty=True, linger=0)
        page = TouchedPage(driver, call(running, "ui")["url"], "overview")
        page.resize("phone")

        tenants_are_named(page, running)
        assert page.run(_IS_IN_VIEW, page.one(".tenant-search input"))
        no_question_moves(page, m)
        a_moved_control_takes_no_press(page, running)
        a_double_tap_on_a_link_only_opens_it(page, m)
        a_handler_is_offered_no_message(page, m)


def tenants_are_named(page, node):
    page.one('[aria-label="Costliest tasks"]', "globex › order 17")
    named = [f"{tenant} › order 17" for tenant in ("acme", "globex", "hooli")]
    assert page.texts(".inbox .title") == named
    assert all(node.run("report").stdout.count(name) == 2 for name in named)
    assert named[0] in node.run("questions").stdout
    open_tasks = call(node, "list", under="/Shop/acme", stage="open")
    assert page.one("tbody tr", "acme").text.split()[:2] == ["acme", str(len(open_tasks))]


def no_question_moves(page, m):
    page.centre(".inbox .item:last-child")
    tap_again = page.tap(".inbox button", "Yes")
    places = "return [...document.querySelectorAll('.item')].map((it) => it.offsetHeight)"
    before = page.run(places)
    page.one(".inbox .item", "Answered “yes”")
    tap_again()
    m.answer(m.questions()[0], "no", by="ann")
    page.one(".inbox .item", "Answered “no” by ann")

    assert page.run(places) == before
    assert [question["task"]["tenant"] for question in m.questions()] == ["hooli"]
    look(page, "answered")


def a_moved_control_takes_no_press(page, node):
    page.resize("phone")
    project = create(node, "Site", kind="project")
    for title in ("one", "two"):
        create(node, title, under=project, set={"status": "blocked"})
    page.go(f"overview?under={project}")
    page.one(".progress", "2 tasks")
    page.one('[aria-label="Done"]')
    point, first = page.centre(".inbox button", "Unblock"), page.texts(".inbox .title")[0]
    at_s = page.run("return Date.now() / 1000")
    call(node, "reopen", node=f"/Site/{first}")
    page.until(lambda: len(page.all(".inbox .item")) == 1, "the colleague's change")
    page.tap_at(point, at_s)

    page.one("#error", "nothing was done")
    assert len(call(node, "list", under=project, status="blocked")) == 1


def a_double_tap_on_a_link_only_opens_it(page, m):
    page.go("overview")
    tap_again = page.tap(".inbox .title", "hooli › order 17")
    page.run(_PLACE, page.one("dialog button", "Yes"), *tap_again.point)
    tap_again()

    assert not page.run("return isPressed")
    assert len(m.questions()) == 1


def a_handler_is_offered_no_message(page, m):
    task, is_over = m.create("Long", under=m.create("Jobs", kind="swarm")), threading.Event()
    options = {"under": "/Jobs", "until_empty": True}
    worker = threading.Thread(target=m.serve, args=[lambda _: is_over.wait()], kwargs=options)
    worker.start()
    try:
        page.go(f"list?task={task.id}")
        page.one("dialog .stage", "Running")
        assert not page.all(".tell")
    finally:
        is_over.set()
        worker.join()


def test_an_editor_loses_nothing_and_changes_only_what_was_meant(driver, running):  # noqa: F811
    page = TouchedPage(driver, call(running, "ui")["url"], "list")
    task = create(running, "Logo", set={"description": "Round\n\nRed\n\nSmall", "labels": "a,b"})

    drafts_are_kept(page, task)
    a_refused_edit_changes_nothing(page, running, task)
    a_colleagues_edit_stays(page, running, task)
    a_lost_creation_takes_a_correction(page, running)
    a_done_task_is_not_cancelled(page, running, task)


def drafts_are_kept(page, task):
    page.click("#new")
    page.type("dialog [name=title]", f"Half a thought{ESCAPE}")
    page.until(lambda: not page.all("dialog[open]"), "the closed form")
    page.click("#new")
    assert page.value("dialog [name=title]") == "Half a thought"
    look(page, "draft")
    page.click("dialog button", "Cancel")
    page.until(lambda: not page.all("dialog form"), "the closed form")
    page.click("#new")
    assert page.value("dialog [name=title]") == ""
    page.click("dialog .close")

    page.go(f"list?task={task}")
    page.type(".composer textarea", "Why red?")
    page.click(".tabs a", "History")
    page.until(lambda: not page.all(".composer"), "the history")
    page.click(".tabs a", "Activity")
    assert page.value(".composer textarea") == "Why red?"


def a_refused_edit_changes_nothing(page, node, task):
    page.click("dialog [data-act=edit]")
    page.fill("[name=title]", "New logo")
    for name, text in (("due", "2027-02-30 10:00"), ("due", "2027-02-30"), ("under", "/nowhere")):
        page.fill(f"[name={name}]", text)
        page.run("document.getElementById('error').textContent = ''")
        page.click("dialog button", "Save")
        page.one("#error", text)
        page.fill(f"[name={name}]", "/acme" if name == "under" else "")
        shown = call(node, "show", node=task)
        assert (shown["title"], shown["fields"].get("due")) == ("Logo", None)


def a_colleagues_edit_stays(page, node, task):
    page.fill("[name=description]", "Square\n\nRed\n\nSmall")
    page.fill("[name=labels]", "b, c")
    page.press(ESCAPE)
    theirs = {"title": "Our logo", "description": "Round\n\nRed\n\nLarge"}
    call(node, "update", node=task, set=theirs, add={"labels": "d"})
    page.until(lambda: "task=" not in page.driver.current_url, "the closed sheet")
    page.go(f"list?task={task}")
    page.click("dialog [data-act=edit]")
    page.click("dialog button", "Save")
    page.one("#error", "changed to 'Our logo' meanwhile")
    page.click("dialog button", "Save")
    page.one("dialog h2", "New logo")
    fields = call(node, "show", node=task)["fields"]
    assert (fields["description"], fields["labels"]) == ("Square\n\nRed\n\nLarge", ["b", "c", "d"])

    page.click("dialog [data-act=edit]")
    page.fill("[name=description]", "Square\n\nBlue\n\nLarge")
    call(node, "update", node=task, set={"description": "Square\n\nGreen\n\nLarge"})
    page.click("dialog button", "Save")
    page.one(".conflict", "Green")
    page.one(".conflict", "Blue")
    page.click("dialog .close")


def a_lost_creation_takes_a_correction(page, node):
    page.until(lambda: "task=" not in page.driver.current_url, "the closed sheet")
    page.click("#new")
    page.type("dialog [name=title]", "Banner")
    page.lose_responses(is_lossy=True)
    page.click("dialog button", "Create")
    page.one("#error", "safely try again")
    page.lose_responses(is_lossy=False)
    page.type("dialog [name=title]", " in blue")
    page.click("dialog button", "Create")
    page.one("dialog h2", "Banner in blue")
    assert [it["title"] for it in call(node, "list", kind="task")] == ["New logo", "Banner in blue"]
    page.click("dialog .close")


def a_done_task_is_not_cancelled(page, node, task):
    call(node, "done", node=task, result="drawn")
    page.one('[aria-label="Ended"] .task-row')
    for section in ("Ended", "Ready"):
        page.click(f'[aria-label="{section}"] .group-title input')
    for size in SIZES:
        page.resize(size)
        page.click(".bulk button", "Cancel")
        page.one("#menu", "Cancel 2 tasks?")
    look(page, "bulk-cancel")
    assert call(node, "list", stage="cancelled") == []
    page.click("#menu button", "Cancel 2 tasks")
    page.one("#error", "1 of 2 were not changed")
    assert call(node, "show", node=task)["result"]["text"] == "drawn"


def test_the_overview_has_the_figures_of_the_report(driver, running):  # noqa: F811
    with mesh.connect(home=running.home) as m:
        swarm = m.create("Shop", kind="swarm")
        chat = m.create("Chat", under=swarm)
        m.send(chat, "Bye")
        m.serve(conversation, under=swarm, until_empty=True)
        m.create("order 17", under=swarm)
        m.serve(refund, under=swarm, until_empty=True)
        m.answer(*m.questions(), "yes")
        m.serve(refund, under=swarm, until_empty=True)
    checked = create(running, "Checked")
    call(running, "gate_add", name="tests", on=checked, run="true")
    call(running, "claim", node=checked, session="agent")
    call(running, "done", node=checked, session="agent")
    assert running.run("work", "--until-empty", "--checks", "--", *CHECK).returncode == 0
    broken = fail(running, "Broken", "no disk")
    create(running, "Next")
    running.ok("escalation", "set", "@anna")
    call(running, "escalate", node=broken, reason="buy a disk")
    page = TouchedPage(driver, call(running, "ui")["url"], "overview")
    page.one(".inbox", "buy a disk")
    report = call(running, "report", since="1d")

    work, usage = report["work"], report["usage"]
    assert (work["finished"], work["by_stage"]["failed"], usage["cost_usd"]) == (3, 1, 0.25)
    assert page.texts(".figures b") == ["3", "1", str(report["duplicates"]), "$0.25"]
    assert page.texts(".figures span")[0].startswith(f"{usage['runs']} runs, ")
    shares = [work[name] for name in ("percent", "tasks", "done", "unfinished")]
    assert [int(it) for it in re.findall(r"\d+", page.texts(".progress p")[0])] == shares
    now = dict(reversed(text.split(" ", 1)) for text in page.texts(".now a"))
    stages = {"running": "running", "ready": "ready", "waiting": "waiting", "for you": "failed"}
    assert now == {text: str(work["by_stage"].get(it, 0)) for text, it in stages.items()}
    assert page.texts('[aria-label="Costliest tasks"] .meta') == [
        f"${it['estimated_cost_usd']} in {it['runs']} run{'s' if it['runs'] > 1 else ''}"
        for it in report["costliest"]
    ]
    needed = sum(cause["count"] or 1 for cause in report["causes"] if cause["needs_person"])
    counts = {name: page.texts(f'[aria-label="{name}"] > h3 .count') for name in ("Done", "Failed")}
    assert (counts, len(page.all(".inbox .item"))) == ({"Done": ["3"], "Failed": ["1"]}, needed)
    look(page, "figures")
    page.go("mesh")
    page.one('[aria-label="Machines"] [data-name="Tasks done"]', "3")
    assert page.texts('[aria-label="Machines"] [data-name="Runs"]') == [str(usage["runs"])]


def test_the_page_outlasts_a_restart_of_the_program_that_has_the_node(driver, founded):  # noqa: F811
    def program():
        return mesh.init(home=founded.home, listen=(), mdns=False)

    with program():
        page = TouchedPage(driver, founded.ok("ui")["url"], "board")
        page.one("#live", "Live")
    page.one("#live", "Reconnecting")
    with program() as m:
        m.create("Deployed")
        page.wait_for("Deployed", "ready")
