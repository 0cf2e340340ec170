"""The web UI of a service: a swarm's page, nothing about merging, and only usable controls."""

import re
import threading
from pathlib import Path

import pytest

import mesh
from tests.browser import Page
from tests.cli.commands.screens import look
from tests.cli.commands.web_ui import browser, call, create, driver, fail, node  # noqa: F401 - fixtures
from tests.cli.machine import LOOPBACK_ONLY, ROOT
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]

#: The actions that write nothing, or that lie within or behind a control which names its needs.
UNRESTRICTED = {
    *("close", "closeForm", "deselect", "downloadBatch", "downloadFile", "downloadLog", "expand"),
    *("export", "filter", "nameView", "openBatch", "removeView", "shortcuts", "turnPage"),
    *("chooseAttempt", "discardNotes", "findTenant", "search"),
    *("bulkPriority", "chooseFiles", "dropFile", "move", "reply", "save", "saveSubtask"),
    *("bulkMenu", "editSubtask", "labelMenu", "priorityMenu", "dropNote", "setBudget"),
    *("reject", "revert"),
}


def test_every_action_that_writes_names_its_permissions():
    folder = Path(ROOT, "mesh/api/http/files")
    source = "".join(path.read_text() for path in folder.glob("*.js"))
    control = r"(?:button\('[^']*', |composer\(|'data-(?:submit|change)': )'(\w+)'"
    assert len(re.findall(control, source)) > 50
    unguarded = [line for line in source.splitlines() if not re.search(r"needs|allowed\.", line)]
    assert set(re.findall(control, "\n".join(unguarded))) - UNRESTRICTED == set()


def controls(page):
    script = """return [...document.querySelectorAll('button')]
        .filter((it) => it.checkVisibility()).map((it) => it.textContent)"""
    return set(page.run(script))


def test_a_swarms_page_shows_its_workers_queue_errors_and_run_times(driver, node, monkeypatch):  # noqa: F811
    monkeypatch.setenv("MESH_WORKER_VERSION", "2027.1")
    may_end = threading.Event()

    def handle(task):
        if task.input == "bad":
            raise FileNotFoundError("the model file is missing")
        if task.input == "hang":
            task.step("embed the pages", may_end.wait, 500)

    with mesh.connect(home=node.home) as m:
        swarm = m.create("Uploads", kind="swarm")
        m.create("Invoice", under=m.create("Billing", kind="swarm"))
        for name in ("fine", "fine", "bad", "hang", "queued"):
            m.create(f"Upload: {name}", under=swarm, input=name, retries=0)
        options = {"under": swarm, "until_empty": True}
        worker = threading.Thread(target=m.serve, args=[handle], kwargs=options)
        worker.start()
        try:
            page = Page(driver, call(node, "ui")["url"], f"overview?under={swarm.id}")
            page.one("[aria-label=Workers]", "in the step embed the pages")
            page.one("[aria-label=Workers]", "2027.1")
            page.one("[aria-label=Errors]", "the model file is missing")
            page.one("[data-key=service]", "1 ready")
            page.one("[data-key=service]", "95% within")
            page.one("[aria-label=Stalled]", "far longer than similar tasks")
            look(page, "service-swarm")
            page.go("overview")
            page.one("[aria-label=Stalled]", "/Billing, which has 1 ready task")
            look(page, "service-overview")
            for view in ("overview", "board"):
                page.go(view)
                page.one(f"main[data-view={view}]", "Upload")
                assert not re.search("(?i)merg|landing", page.texts("body")[0])
                assert "review" not in str(page.texts(".now, .board"))
            call(node, "link", node=create(node, "Shop", kind="project"), repository="a" * 40)
            page.one("nav", "Merge queue")
            page.one(".board", "In review")
        finally:
            may_end.set()
            worker.join()


def test_a_caller_sees_only_the_controls_that_they_may_use(driver, node, machine):  # noqa: F811
    mine, other = (create(node, title, kind="project") for title in ("Mine", "Other"))
    for project in (mine, other):
        task = create(node, f"Asks in {project[:4]}", under=project)
        call(node, "claim", node=task, session="agent")
        call(node, "ask", node=task, session="agent", text=f"Which one, {project[:4]}?")
    failed = fail(node, "Broken", "no disk")
    pages = {"founder": Page(driver, call(node, "ui")["url"])}
    terms = {"observer": ["--role", "observer"], "contractor": ["--under", mine, "--reads-all"]}
    for name, options in terms.items():
        member = machine(name)
        member.ok("join", node.ok("invite", *options)["tickets"][0], "--name", name, *LOOPBACK_ONLY)
        pages[name] = Page(driver, call(member, "ui")["url"])

    writing = {"Answer", "Retry", "Budget", "Stop all", "New task", "Edit", "Comment", "Archive"}
    for name, expected, badge in (
        ("founder", {"Answer", "Retry", "Budget", "Stop all", "New task"}, ["2 to decide"]),
        ("contractor", {"Answer", "New task"}, ["1 to decide"]),
        ("observer", set(), []),
    ):
        page = pages[name]
        page.one(".inbox", "no disk")
        wait_until(lambda: controls(page) & writing == expected, f"the controls of the {name}")  # noqa: B023
        wait_until(lambda: page.texts("nav .count") == badge, f"the badge of the {name}")  # noqa: B023
        look(page, f"rights-{name}")
        page.go(f"overview?task={failed}")
        page.one("dialog", "no disk")
        assert ("Edit" in controls(page)) == (name == "founder")
    assert len(pages["contractor"].all(".inbox form:not([data-denied])")) == 1
    badge = (
        "const it = document.querySelector('nav .count'); return it.scrollWidth - it.clientWidth"
    )
    assert pages["founder"].run(badge) == 0, "the badge is not cut off"
