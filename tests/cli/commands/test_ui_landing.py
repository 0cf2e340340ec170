"""The morning after, in a real browser: the overview, the merge queue and a transcript."""

from __future__ import annotations

from contextlib import closing
from functools import partial

import pytest
import trio

from mesh.storage.attempt_logs import LogWriter, log_path
from tests.browser import Browser, Page
from tests.cli.commands.web_ui import MARKUP, Remote, browser, call, driver, fail  # noqa: F401 - fixtures
from tests.cli.machine import Machine
from tests.mesh.features.files.transcripts import recorded, said
from tests.mesh.features.landing.proposals import proposed
from tests.mesh.features.members import Member
from tests.mesh.features.reporting import deliveries
from tests.mesh.features.reporting.deliveries import BASE, REPOSITORY, as_lander, delivered, land

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]


async def night(anna: Member) -> dict[str, str]:
    tasks = {}
    for title, receipt in {
        "Add a health endpoint": {},
        "Retry failed uploads": {"flaky": True},
        "Speed up the tests": {"check_files": ["Makefile", MARKUP]},
        "Rename the settings": {"found": True, "outcome": "failed"},
        "Fix a typo": {"outcome": "unchecked", "command": None},
    }.items():
        task = tasks[title] = await delivered(anna, title)
        if not receipt:
            await as_lander(anna, "reject", task, reason="CHANGES conflicts", cause="conflict")
            await anna.do("claim", "agent", node=task)
            await anna.do("usage_record", "agent", node=task, agent="claude", cost=0.42)
            await deliveries.deliver(anna, task)
        await land(anna, task, **receipt)
    checking, refused, _ = [await delivered(anna, f"Port the {n} page") for n in ("a", "b", "c")]
    await as_lander(anna, "claim", checking)
    refusal = {"message": f"origin refused: {MARKUP}\nPermission denied", "hint": "renew the key"}
    await as_lander(anna, "wait", refused, code="credentials", needs_person=True, **refusal)
    target = {"repository": REPOSITORY, "branch": "main", "commit": BASE, "command": "make test"}
    await anna.do("landing_target_record", **target, output="...\nFAILED test_settings.py")
    return tasks


def test_the_morning_after(driver: Browser, running: Machine) -> None:  # noqa: F811
    tasks = trio.run(night, Remote(running))
    fail(running, "Upgrade the parser", "no libfoo")
    first = tasks["Add a health endpoint"]
    with closing(LogWriter(log_path(running.home, first, 3))) as log:
        log.write(recorded("claude-refused") + recorded("claude-done") + said(f"**Done** {MARKUP}"))
    page = Page(driver, call(running, "ui")["url"])
    for view, selector, text in (
        ("overview", '[aria-label="Flagged"]', "Flaky"),
        ("overview", '[aria-label="Inbox"]', "renew the key"),
        ("overview", '[aria-label="Returned"]', "CHANGES conflicts"),
        ("overview", '[aria-label="Done"]', "without a check"),
        ("queue", '[aria-label="main"]', "FAILED test_settings.py"),
        ("queue", ".item", "Checking"),
        (f"queue?task={tasks['Speed up the tests']}", ".callout", "the check itself: Makefile"),
        (f"queue?task={first}", ".timeline", "Run 2"),
        (f"queue?task={first}&tab=log", '[data-kind="call"]', "Bash cat hello.txt"),
        (f"queue?task={first}&tab=log", ".log strong", "Done"),
    ):
        page.go(view)
        page.one(selector, text)
        assert not page.low_contrast("dark") + page.low_contrast("light"), view
        assert not page.all("main img, dialog img")
    page.click(".segments a", "Raw")
    page.one(".log", '"type":"system"')


def test_pull_requests_are_linked(driver: Browser, running: Machine) -> None:  # noqa: F811
    state = {"ci": "passed", "waits": "waits for a review", "needs_person": True}
    task = trio.run(partial(proposed, Remote(running), **state))
    page = Page(driver, call(running, "ui")["url"])
    for view, selector in (
        ("overview", '[aria-label="Inbox"]'),
        ("queue", '[aria-label="main"]'),
        (f"queue?task={task}", ".callout"),
    ):
        page.go(view)
        page.one(f'{selector} a[href="https://forge.example/7"]')
        page.one(f'{selector} [aria-label="CI passed"]')
