"""Crashes, outages and second writers lose and duplicate nothing."""

from __future__ import annotations

import time

import pytest

from mesh.worker.clock import Clock
from mesh.worker.forge import http
from tests.mesh.worker.forge.front import Response
from tests.tiers import tiered

pytestmark = pytest.mark.full

FAULTS = {
    "lost": lambda request, handle: handle(request) and None,
    "server error": lambda request, handle: Response(502),
    "error after the write": lambda request, handle: handle(request) and Response(504),
    "rate limit": lambda request, handle: Response(429),
}


def first_of_each(fault):
    """Return a fault that hits each distinct request once."""
    known = set()

    def inject(request, handle):
        is_new = (key := (request.method, request.target, request.body)) not in known
        known.add(key)
        return fault(request, handle) if is_new else handle(request)

    return inject


@pytest.mark.parametrize("fault", tiered(FAULTS, quick=0, full=2))
def test_every_request_may_fail(team, fault, monkeypatch):
    monkeypatch.setattr(http, "PAUSE_S", 0.0)
    site, person, worker = team.site, team.person, team.worker(label="mesh", merge=True)
    site.rules.approvals, site.front.fault = 1, first_of_each(FAULTS[fault])
    site.label(site.open_issue("stranger", "Add a"))

    def until(condition):
        assert any(worker.land() or condition() for _ in range(60)), worker.client.lines

    until(team.issue_tasks)
    task = team.issue_tasks()[1]
    worker.do(task, "echo a > a")
    until(lambda: team.wait(task)["code"] == "pull_request")
    site.report(team.head(task), "test", "failure", "the log")
    until(lambda: person.stage(task) == "ready")
    assert team.prompt(task).count("the log") == 1
    worker.do(task, "echo b > a")
    until(lambda: site.git(f"git show {team.head(task)}:a") == "b")
    site.report(team.head(task), "test", "success")
    site.review("reviewer", 2, "approve")
    until(lambda: person.stage(task) == "done")
    assert (site.pull_numbers(), len(site.comments), site.issues[1]["state"]) == ([2], 1, "closed")
    assert (site.git("git show main:a"), team.issue_tasks()) == ("b", {})
    assert worker.lander.counts["returned"] == 1


@pytest.mark.parametrize(("status", "code"), [(401, "token_refused"), (503, "forge_unavailable")])
def test_an_outage_is_a_reason_to_wait_and_no_more(team, status, code):
    worker = team.worker(label="mesh")
    team.site.label(team.site.open_issue("stranger", "Add a"))
    proposed, delivered = team.propose(worker), team.person.new("Add b")
    team.site.front.fault = lambda *_: Response(status)
    worker.do(delivered, "echo b > b")
    for _ in range(3):
        worker.land()
    waits = [team.wait(task) for task in (proposed, delivered)]
    assert {(wait["code"], wait["needs_person"]) for wait in waits} == {(code, status == 401)}
    assert list(team.issue_tasks()) == [1]
    team.site.front.fault = None
    worker.land()
    assert {team.wait(task)["code"] for task in (proposed, delivered)} == {"pull_request"}


def test_two_writers_in_a_partition_duplicate_nothing(team):
    site, first = team.site, team.worker(label="mesh")
    second, task = (
        team.worker("two", "ben", user="reviewer", label="mesh"),
        team.person.new("Add a"),
    )
    first.do(task, "echo a > a; git add a; git commit -qm 'Fixes #99'")
    site.label(site.open_issue("stranger", "Add b"))

    def overtake(request, handle):
        if request.method == "POST" and request.path.endswith("/comments"):
            site.front.fault = None
            second.land()
        return handle(request)

    with team.nodes.cut_off("ben"):
        site.front.fault = overtake
        first.land()
        assert second.lander.counts["proposed"] == first.lander.counts["proposed"] == 1
        second.land()
    assert (site.pull_numbers(), len(site.comments), list(team.issue_tasks())) == ([2], 1, [1])
    assert len(team.person.call("pull_request_tasks", {"repository": team.identity})) == 2
    assert site.git(f"git rev-list --count main..{team.head(task)}") == "1"


@pytest.mark.timeout(1_200)
@pytest.mark.parametrize(
    "count", [1, *(pytest.param(n, marks=pytest.mark.bench) for n in (10, 50))]
)
def test_unchanged_pull_requests_cost_almost_nothing(team, monkeypatch, count):
    site, worker = team.site, team.worker(poll_s=30, label="mesh")
    site.page_size, site.rules.approvals, site.validates = 100, 1, False
    for number in range(count):
        site.report(
            team.head(team.propose(worker, f"Add {number}", f"touch {number}")), "a", "success"
        )
    counted, sent = watch_for_an_hour(team, team.worker(poll_s=30, label="mesh", merge=True))
    print(f"{count} pull requests: {sent} requests, of which {counted} count")
    # For 50 pull requests, that is less than a tenth of GitHub's limit of 5,000.
    assert counted <= 20 + 9 * count and sent <= 3 * 120 + 80 * count


def watch_for_an_hour(team, worker):
    """Return how many requests count against the limit, and how many were sent."""

    class Later(Clock):
        passed_s = 60

        def now(self):
            return time.monotonic() + self.passed_s

        def sleep(self, duration_s):
            self.passed_s += duration_s

        def wall(self):
            return time.time() + self.passed_s

    clock = worker.client.clock = Later()
    team.site.front.served.clear()
    for _ in range(120):
        worker.lander.route.poll(worker.client)
        clock.passed_s += 30
    statuses = [status for _, status in team.site.front.served]
    return len(statuses) - statuses.count(304), len(statuses)
