"""Work whose delivery would wait is checked first, and fails only through its own fault."""

from __future__ import annotations

from pathlib import Path
from string import Template

import pytest

from mesh.runs.attempt import final_call
from mesh.runs.breaker import STREAK_TASKS, Breaker
from mesh.runs.outcomes import Outcome, Report
from mesh.worker.agents.prompt import DEFAULT_TEMPLATE, render
from mesh.worker.agents.reviewing import ReviewWorkspace
from mesh.worker.protocols import Assignment
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.deliveries import take
from tests.mesh.worker.git.origins import push
from tests.mesh.worker.git.projects import Worker, sh

pytestmark = pytest.mark.integration


@pytest.fixture
def runs(tmp_path: Path) -> Path:
    (tmp_path / "runs").touch()
    return tmp_path / "runs"


def checking(worker: Workers, runs: Path, check: str = "! ls bad*", **options) -> Worker:
    return worker(branch="main", stack=True, check=f"pwd >> {runs}; {check}", **options)


def gated(member: Worker, **gate) -> str:
    task = member.client.new("Prices")
    member.client.call("gate_add", {"name": "look", "on": task, **(gate or {"human": True})})
    return task


def count(runs: Path) -> int:
    return len(runs.read_text().splitlines())


def shown_check(member: Worker, task: str):
    return member.client.call("diff", {"node": task})["check"]


def outcome(member: Worker, task: str) -> str:
    log = member.client.call("brief", {"node": task})["work_log"]
    return next(entry["text"] for entry in reversed(log) if entry["kind"] == "check")


@pytest.mark.parametrize("jobs", [1, pytest.param(2, marks=pytest.mark.full)])
def test_a_failure_never_reaches_a_review_and_a_pass_is_reused(worker: Workers, runs: Path, jobs):
    member = checking(worker, runs, "! ls bad* && ! ls left.cache", check_jobs=jobs)
    task = gated(member)
    report = member.do(task, "touch bad left.cache")
    assert (report.outcome, report.is_judged, count(runs)) == (Outcome.TASK_FAILED, True, 3)
    assert member.client.call("review", {}) == []

    assert member.do(task, "mv bad good; touch left.cache").outcome is Outcome.DONE
    assert outcome(member, task).endswith("passed after the merge with main")
    assert shown_check(member, task)["passed"]
    member.client.nodes.client("@anna").call("review", {"node": task, "approve": True})
    member.land()
    shown = member.client.show(task)
    assert (shown["landing"]["status"], count(runs)) == ("checked", 4)
    assert shown_check(member, task)["passed"]
    assert str(member.clone) not in runs.read_text()


@pytest.mark.full
def test_another_process_does_not_reuse_the_pass(worker: Workers, runs: Path):
    member = checking(worker, runs)
    member.do(task := gated(member), "touch good")
    member.client.nodes.client("@anna").call("review", {"node": task, "approve": True})
    checking(worker, runs, name="two").land()
    assert (member.client.stage(task), count(runs)) == ("done", 2)
    assert shown_check(member, task)["passed"]


@pytest.mark.full
def test_a_landers_own_check_is_shown_instead_of_the_workers(worker: Workers, runs: Path):
    member = checking(worker, runs)
    member.do(task := gated(member), "touch good")
    member.client.nodes.client("@anna").call("review", {"node": task, "approve": True})
    worker(name="two", branch="main", check="true").land()
    assert shown_check(member, task)["command"] == "true"


@pytest.mark.full
@pytest.mark.parametrize(
    ("check", "on_main", "said"),
    [
        ("! ls bad*", "touch bad", "does not pass without this change either"),
        ("no-such-program", "touch other", "does not pass without this change either"),
        ("test $(wc -l < {runs}) != 1", "touch other", "at the second try"),
        ("true", "echo theirs > good", "passed on the work alone, which conflicts with main"),
    ],
)
def test_work_is_delivered_unless_the_fault_is_its_own(
    worker: Workers, runs: Path, check: str, on_main: str, said: str
):
    member = checking(worker, runs, check.format(runs=runs))
    checkout = member.begin(task := gated(member))
    sh(checkout.folder, "echo ours > good")
    push(member.clone.with_name("origin.git"), on_main)
    assert member.end(checkout).outcome is Outcome.DONE
    assert member.client.stage(task) == "review" and said in outcome(member, task)


@pytest.mark.full
def test_a_stopped_worker_delivers_unchecked(worker: Workers, runs: Path):
    member = checking(worker, runs)
    checkout = member.begin(task := gated(member))
    sh(checkout.folder, "touch bad")
    member.lander.shell.stopping.set()
    assert member.end(checkout).outcome is Outcome.DONE
    assert outcome(member, task).startswith("no result")


@pytest.mark.full
def test_a_stack_is_checked_only_behind_a_prerequisite_that_is_held_up(worker: Workers, runs: Path):
    member = checking(worker, runs)
    first = member.client.new("First")
    second = member.client.new("Second", after=[first])
    third = member.client.new("Third", after=[second])
    member.do(first, "touch first")
    assert take(member) == second
    member.do(second, "touch second")
    assert count(runs) == 0
    wait = {"node": first, "code": "login", "message": "no login", "needs_person": True}
    member.client.call("landing_wait", wait)
    assert take(member) == third
    assert member.do(third, "touch bad").outcome is Outcome.TASK_FAILED


@pytest.mark.full
def test_a_plain_worker_checks_nothing_early(worker: Workers, runs: Path):
    member = worker(branch="main", check=f"pwd >> {runs}; false")
    assert member.do(gated(member), "touch bad").outcome is Outcome.DONE
    assert count(runs) == 0


@pytest.mark.full
def test_the_agent_is_told_the_commands_and_the_reviewer_their_result(worker: Workers, runs: Path):
    member = checking(worker, runs, "true house-linter", setup="touch ready.cache")
    checkout = member.begin(task := gated(member, review="Is it clear?"))
    brief = member.client.call("brief", {"node": task})
    prompt = render(Template(DEFAULT_TEMPLATE), member.client.show(task), brief, checkout.briefing)
    assert all(text in prompt for text in ("house-linter", "touch ready.cache", "Is it clear?"))
    sh(checkout.folder, "touch good")
    member.end(checkout)

    client = worker("reviewer").client
    check = client.call("ready", {"checks": True, "runs_agent": True, "claim": True})
    workspace = ReviewWorkspace(member.clone, {}, client.clock.event(), "touch ready.cache")
    reading = workspace.prepare(Assignment(check, 1, client))
    with reading.resources:
        assert (reading.folder / "ready.cache").exists()
    facts = ("house-linter` passed", "Is it clear?", "made it")
    assert [reading.job.prompt.count(fact) for fact in facts] == [1, 1, 1]


def test_failed_checks_do_not_pause_the_worker_and_keep_their_output():
    breaker, report = Breaker(), Report(Outcome.TASK_FAILED, "x" * 3_000, is_judged=True)
    for task in range(STREAK_TASKS + 1):
        assert breaker.record("job", str(task), report, releases=0, now_s=0) == report
    assert breaker.cause is None
    assert final_call("t", report, folder="", has_run=True).arguments["reason"] == report.text


@pytest.mark.full
def test_a_repair_is_reviewed_only_once_it_passes(worker: Workers, runs: Path, origin: Path):
    push(origin, "touch bad")
    member = checking(worker, runs)
    member.client.call("update", {"node": (task := gated(member)), "set": [["repairs", "main"]]})
    for script in ("true", "touch other"):
        assert member.do(task, script).outcome is Outcome.TASK_FAILED
        assert member.client.call("review", {}) == []
    member.do(task, "rm bad")
    assert member.client.stage(task) == "review"
