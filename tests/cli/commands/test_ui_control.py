"""Correcting and reverting a task, and following pull requests, in a real browser."""

from __future__ import annotations

import json

import pytest

from tests.cli.commands.screens import driver, land, look, page
from tests.cli.commands.web_ui import MARKUP, call, create, working
from tests.mesh.features.reporting.deliveries import BASE, REPOSITORY, commit_of
from tests.mesh.features.tasks.goals.planning import subtask

__all__ = ["driver", "page"]


pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(600)]
#: It prints one long line, and works until it is told to stop.
AGENT = """
case $(cat) in *"Stop now"*) echo stopping; while [ ! -e "$1" ]; do sleep 0.2; done
                             echo 'DONE: stopped'; exit ;; esac
echo "reading $(seq -s/ 150)"
sleep 600
"""


def labels(page, selector):
    return [one.get_attribute("aria-label") for one in page.all(f"{selector} .state")]


def deliver(node, title, **fields):
    task = create(node, title, **fields)
    own = {"node": task, "session": "agent"}
    call(node, "ready", claim=True, stack="main", where=f"id={task}", session="agent")
    call(node, "change_begin", **own, repository=REPOSITORY, target="main", via="origin")
    call(node, "change_record", **own, repository=REPOSITORY, base=BASE, commit=commit_of(task))
    call(node, "done", **own, commit=commit_of(task))
    return task


def test_a_running_agent_is_told_and_interrupted_and_its_log_wraps(page, running, tmp_path):
    task, finish = create(running, "Parse prices"), tmp_path / "finish"
    agent = ("--no-sandbox", "--agent", "custom", "--", "sh", "-c", AGENT, "agent", str(finish))
    with working(running, tmp_path, *agent):
        page.go(f"overview?task={task}&tab=log")
        page.one(".log", "149/150")
        page.type(".tell textarea", f"Use cents, not floats. {MARKUP}")
        page.click(".tell button", "Send")
        page.one(".tell [role=status]", "when its turn ends")
        page.one(".corrections .tag", "not seen yet")
        look(page, "tell")
        page.type(".tell textarea", "Stop now")
        page.click(".tell button", "Interrupt and send")
        page.until(lambda: page.texts(".corrections .tag") == ["seen"] * 2, "the interruption")
        finish.touch()
        page.go(f"overview?task={task}")
        page.one(".properties", "Done")
        page.one(".timeline li", "interrupted with a message seen")
        assert not page.all(".tell")


def test_a_landed_task_is_reverted(page, running):
    task = land(running, deliver(running, "Parse prices"))
    land(running, deliver(running, f"Show totals {MARKUP}", after=[task]))
    page.go(f"overview?task={task}")
    page.click(".revert summary")
    page.type(".revert textarea", "It rounds down")
    look(page, "revert")
    page.click(".revert button", "Revert")
    page.one('[data-key="reverted"] .related', "Show totals")
    look(page, "reverted")
    page.click('[data-key="reverted"] a', 'Revert "Parse prices"')
    page.one(".description", "It rounds down")
    assert call(running, "show", node=task)["stage"] == "waiting"


def test_pull_requests_are_rows_with_their_stacks_and_the_totals_are_the_reports(page, running):
    def propose(task, number, ci, review, waits, **more):
        fields = {"number": number, "url": f"https://forge.invalid/pull/{number}", "ci": ci}
        fields |= {"review": review, "waits": waits, "needs_person": ci != "pending", **more}
        arguments = {"fields": list(map(list, fields.items())), "delivered": commit_of(task)}
        call(running, "pull_request_record", node=task, session="writer", **arguments)

    done = land(running, deliver(running, "Read the rates"))
    usage = {"agent": "claude", "model": "sonnet", "cost": 0.42}
    call(running, "usage_record", node=done, session="agent", attempt=1, **usage)
    first, other = deliver(running, "Parse prices"), deliver(running, "Export invoices as PDF")
    second = deliver(running, "Show the totals in the customer's own currency", after=[first])
    deliver(running, "Document the totals", after=[second])
    propose(first, 7, "passed", "approved", "waits to be merged")
    propose(other, 8, "failed", "changes_requested", "waits for another review")
    propose(second, 9, "pending", "none", "waits for CI", below=first, below_number=7)
    gated = create(running, "Rename the tables")
    call(running, "gate_add", name="eyes", human=True, on=gated)
    call(running, "claim", node=gated, session="agent")
    call(running, "done", node=gated, session="agent", result="Renamed them")
    create(running, "Migrate", after=[gated])

    page.one(".inbox .tag", "holds up 1 task")
    work = call(running, "report")["work"]
    assert (work["done"], work["awaiting_person"], work["unfinished"]) == (1, 5, 1)
    shares = ["1 done", "5 finished, waiting for a person", "1 unfinished"]
    page.until(lambda: page.texts(".share") == shares, "the totals")
    page.one('[aria-label="Models"] tbody', "100%")
    for view in ("overview", "queue"):
        page.go(view)
        page.one("main h2", "queue" if view == "queue" else "Overview")
        page.until(lambda: page.texts(".pull a") == ["#7", "#9", "#8"], "the pull requests")
        depths = [row.get_attribute("data-depth") for row in page.all("[data-depth]")]
        assert depths == ["0", "1", "2", "0"]
        assert labels(page, ".pull") == [
            *("CI passed", "Approved", "CI is running", "Not reviewed"),
            *("CI failed", "Changes requested"),
        ]
        look(page, view)
    page.go(f"queue?task={second}")
    page.one("#sheet .callout", "open, on #7")
    look(page, "pull")


def test_a_goal_shows_each_criterion_with_its_verdict(page, running):
    criteria = ["Prices are in `EUR`", "Umlauts survive in the PDF", f"It is quick {MARKUP}"]
    goal = create(running, "Export invoices", breakdown=True, judge=True, acceptance=criteria)

    def run(**answer):
        call(running, "claim", node=goal, session="judge")
        if "met" in answer:
            answer["met"] = call(running, "brief", node=goal)["planning"]["judging"]["basis"]
        call(running, "done", node=goal, session="judge", **answer)

    def work():
        call(running, "review", node=goal, approve=True)
        call(running, "done", node=call(running, "ready", under=goal)[0]["id"], session="worker")

    run(subtasks=json.dumps([subtask("pdf")]))
    work()
    evidence = "- [x] Prices are in EUR: `pdf.py:12`\n- [ ] Umlauts survive in the PDF: ö is lost"
    run(subtasks=json.dumps([subtask("fonts")]), result=evidence)
    page.go(f"overview?task={goal}")
    page.until(lambda: labels(page, ".criteria") == ["Met", "Not met", "No verdict"], "verdicts")
    look(page, "not-met")
    work()
    run(met=True, result="I exported ten invoices and read them.")
    page.until(lambda: labels(page, ".criteria") == ["Met"] * 3, "the last verdicts")
    look(page, "met")
