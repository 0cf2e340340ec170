"""Ladders of models, and fallbacks."""

from __future__ import annotations

from random import Random

import pytest
from attrs import evolve

from cli.worker.agent_options import fallbacks_of, models_of
from mesh.core.errors import UsageError
from mesh.runs.outcomes import Fault, Outcome, Report
from mesh.worker.agents.models import Choice, Role, own_failures
from mesh.worker.agents.outages import PAUSE_S_MAX, PAUSE_S_MIN, Outages
from mesh.worker.project.clone import CloneSettings
from mesh.worker.project.file import parse

PROJECT = """
[models.claude]
plan = "opus"
implement = ["haiku", "sonnet", "opus"]

[models.codex]
implement = ["mini", "max"]
"""
FIRST, SECOND, THIRD = AMONG = [Choice("claude", "opus"), Choice("codex"), Choice("gemini")]
DONE = Report(Outcome.DONE)


def models(*fallbacks, first=None, escalations=(), project=PROJECT):
    settings = CloneSettings(project=parse(project))
    others = fallbacks_of("claude", fallbacks)
    return models_of("claude", settings, first=first, escalations=escalations, fallbacks=others)


def failure(fault, reset_at_s=None):
    return Report(Outcome.WORKER_FAILED, "no", fault, reset_at_s, is_agents_fault=True)


def test_each_role_has_its_ladder_and_a_judge_the_planners():
    found = {role: models().ladder("claude", role) for role in Role}
    assert found == {
        "plan": ("opus",),
        "judge": ("opus",),
        "implement": ("haiku", "sonnet", "opus"),
        "review": (None,),
    }
    assert models(project='[models.claude]\njudge = "a"').ladder("claude", Role.JUDGE) == ("a",)


def test_options_replace_the_projects_ladders():
    assert {models(first="a,b").ladder("claude", role) for role in Role} == {("a,b",)}
    escalating = models(escalations=("top",))
    assert escalating.ladder("claude", Role.IMPLEMENT) == ("haiku", "top")
    assert escalating.ladder("claude", Role.REVIEW) == (None, "top")


def test_a_fallback_stays_on_the_tasks_rung_and_never_gets_another_agents_model():
    all_ = models("codex", "gemini", "opencode:ollama/qwen:32b", "claude")
    assert list(map(str, all_.choices(Role.IMPLEMENT, 9))) == [
        *("claude:opus", "codex:max", "gemini", "opencode:ollama/qwen:32b")
    ]
    assert all_.choices(Role.IMPLEMENT, 0)[1] == ("codex", "mini")


@pytest.mark.parametrize(
    ("name", "rung"),
    [(2, 1), ("3", 2), ("sonnet", 1), ("max", 1), ("0", None), ("-1", None), ("costly", None)],
)
def test_a_task_names_a_rung_by_number_or_by_a_listed_model(name, rung):
    assert models("codex").rung_named(Role.IMPLEMENT, name) == rung


def test_no_name_leads_to_a_model_that_is_not_listed():
    random, all_ = Random(1), models("codex:big")
    for _ in range(500):
        name = "".join(random.choices("0123456789²٣-: opus", k=random.randrange(1, 5)))
        rung = all_.rung_named(Role.IMPLEMENT, name * random.choice((1, 2_000)))
        found = {model for _, model in all_.choices(Role.IMPLEMENT, rung or 0)}
        assert found <= {"haiku", "sonnet", "opus", "big"}


@pytest.mark.parametrize("text", ["", "sonnet", "codex:", ":a", "custom", "codex:--yolo"])
def test_a_wrong_fallback_is_refused(text):
    with pytest.raises(UsageError):
        fallbacks_of("claude", [text])


@pytest.mark.parametrize(
    ("outcomes", "rung"),
    [
        ("failed rejected running", 2),
        ("released asked returned lost running", 0),
        ("failed returned released running", 1),
        ("failed failed delivered running", 0),
    ],
)
def test_only_its_own_failures_move_a_task_up(outcomes, rung):
    assert own_failures([{"outcome": outcome} for outcome in outcomes.split()]) == rung


def run(outages, report, now_s, job="job"):
    choice = outages.choose(job, AMONG, now_s)
    return choice, outages.record(job, report, now_s)[0]


@pytest.mark.parametrize("fault", [Fault.QUOTA, Fault.CAPACITY, Fault.NETWORK, None])
def test_every_outage_moves_sideways_and_back_each_time(fault):
    outages = Outages()
    for now_s in (0, 1_000):
        choice, report = run(outages, failure(fault), now_s)
        assert (choice, report.outcome, report.retry_after_s) == (FIRST, Outcome.DEFERRED, 0)
        assert run(outages, DONE, now_s + 1)[0] == SECOND
        assert [run(outages, DONE, now_s + PAUSE_S_MIN)[0] for _ in "ab"] == [FIRST, FIRST]


def test_a_known_reset_is_waited_for_and_then_all_jobs_return():
    outages = Outages()
    run(outages, failure(Fault.QUOTA, 9_000), 0)
    assert outages.choose("a", AMONG, 8_999) == SECOND
    assert [outages.choose(job, AMONG, 9_000) for job in "bc"] == [FIRST, FIRST]


def test_one_job_at_a_time_tries_at_growing_intervals():
    outages, tries = Outages(), []
    for now_s in range(0, 10_000, 10):
        choices = [outages.choose(job, AMONG, now_s) for job in "ab"]
        tries += [now_s] * choices.count(FIRST)
        for job, choice in zip("ab", choices, strict=True):
            outages.record(job, failure(Fault.CAPACITY) if choice == FIRST else DONE, now_s + 1)
    assert tries[:4] == [0, 0, 70, 200]
    assert tries[-1] - tries[-2] == PAUSE_S_MAX + 10


def test_a_success_that_began_before_the_outage_does_not_end_it():
    outages = Outages()
    outages.choose("slow", AMONG, 0)
    run(outages, failure(Fault.QUOTA), 5)
    outages.record("slow", DONE, 6)
    assert outages.choose("slow", AMONG, 7) == SECOND


def test_with_nothing_left_the_worker_pauses_until_the_first_reset():
    outages = Outages()
    for reset_at_s in (500, 90_000):
        run(outages, failure(Fault.QUOTA, reset_at_s), 0)
    choice, report = run(outages, failure(Fault.QUOTA, 70_000), 0)
    assert (choice, report) == (THIRD, failure(Fault.QUOTA, 500))
    assert outages.choose("job", AMONG, 500) == FIRST


def test_slow_failures_reach_the_breaker_instead_of_alternating():
    outages = Outages()
    for number, choice in enumerate((*AMONG, FIRST)):
        assert outages.choose("job", AMONG, 300 * number) == choice
        report, _ = outages.record("job", failure(Fault.NETWORK), 300 * (number + 1))
        assert report.outcome is (Outcome.DEFERRED if number < 2 else Outcome.WORKER_FAILED)


def test_a_mistake_pauses_the_first_choice_and_passes_over_a_fallback():
    outages = Outages()
    assert run(outages, failure(Fault.LOGIN), 0) == (FIRST, failure(Fault.LOGIN))
    run(outages, failure(Fault.QUOTA), 0)
    assert run(outages, failure(Fault.LOGIN), 1)[1].outcome is Outcome.DEFERRED
    assert outages.choose("job", AMONG, 2) == THIRD


@pytest.mark.parametrize(
    "report",
    [Report(Outcome.TASK_FAILED), evolve(failure(Fault.MACHINE), is_agents_fault=False)],
)
def test_the_tasks_and_the_machines_failures_move_nothing(report):
    outages = Outages()
    assert [run(outages, report, 0) for _ in "ab"] == [(FIRST, report)] * 2
