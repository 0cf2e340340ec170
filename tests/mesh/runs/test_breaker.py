"""The circuit breaker."""

from __future__ import annotations

import pytest

from mesh.core.workers import FREE_RELEASES_MAX
from mesh.runs.breaker import Breaker, Others, Outlook, signature
from mesh.runs.outcomes import Fault, Outcome, Report

BAD_KEY = Report(Outcome.TASK_FAILED, "exit code 1: Invalid API key")
QUOTA = Report(Outcome.WORKER_FAILED, "limit reached", Fault.QUOTA, reset_at_s=5_000)


def record(
    breaker: Breaker, task: str, report: Report, *, job: str = "a", releases: int = 0
) -> Outcome:
    now_s = breaker.resume_at_s
    breaker.admits(job, now_s)
    return breaker.record(job, task, report, releases=releases, now_s=now_s).outcome


def opened() -> Breaker:
    breaker = Breaker(pause_s_max=8)
    outcomes = [record(breaker, task, BAD_KEY) for task in "xyz"]
    assert outcomes == [Outcome.TASK_FAILED, Outcome.TASK_FAILED, Outcome.WORKER_FAILED]
    return breaker


def test_one_bad_task_or_varied_failures_leave_it_closed() -> None:
    breaker = Breaker()
    failures = [("x", BAD_KEY)] * 5 + [(t, Report(Outcome.TASK_FAILED, f"no {t}")) for t in "uvw"]
    assert {record(breaker, *failure) for failure in failures} == {Outcome.TASK_FAILED}
    assert breaker.cause is None


def test_success_ends_a_streak() -> None:
    breaker = Breaker()
    for task in "uvwxyz":
        assert record(breaker, task, BAD_KEY) is Outcome.TASK_FAILED
        record(breaker, "good", Report(Outcome.DONE))


def test_one_job_probes_after_a_pause_that_doubles_up_to_the_limit() -> None:
    breaker, pauses = opened(), []
    for _ in range(5):
        due_s = breaker.resume_at_s
        assert not breaker.admits("a", due_s - 0.1)
        assert breaker.admits("a", due_s) and not breaker.admits("b", due_s)
        record(breaker, "x", BAD_KEY)
        pauses.append(breaker.resume_at_s - due_s)
    assert pauses == [2, 4, 8, 8, 8]
    record(breaker, "x", Report(Outcome.DONE))
    assert breaker.admits("a", 0) and breaker.admits("b", 0)


def test_task_that_was_released_too_often_fails() -> None:
    breaker = opened()
    assert record(breaker, "x", BAD_KEY, releases=FREE_RELEASES_MAX) is Outcome.TASK_FAILED
    assert breaker.cause is not None


def test_quota_error_pauses_until_the_reset_and_never_fails_a_task() -> None:
    breaker = Breaker()
    assert record(breaker, "x", QUOTA, releases=100) is Outcome.WORKER_FAILED
    breaker.record("b", "earlier", Report(Outcome.DONE), releases=0, now_s=10)
    assert not breaker.admits("a", 4_999)
    assert breaker.admits("a", 5_000)


def test_signature_ignores_ids_and_times_but_not_the_exit_code() -> None:
    same = signature("exit code 1: trace\n12:00:01 401 (request req_01AbC)")
    assert same == signature("exit code 1: other trace\n12:00:07 401 (request req_9zz)")
    assert signature("exit code 1") != signature("exit code 2")


# -- Python loops -------------------------------------------------------------------------------

DOWN = Report(Outcome.TASK_FAILED, "ConnectionError: the provider cannot be reached")
ALONE = Outlook(Others.NONE, open=100)


def fail(breaker, task, now_s, outlook=ALONE, report=DOWN):
    """Return whether the failure of *task*, as a probe if need be, uses an attempt."""
    assert breaker.admits(task, now_s)
    judged = breaker.record(task, task, report, now_s=now_s, outlook=outlook)
    return judged.outcome is Outcome.TASK_FAILED


def succeed(breaker, task, began_s):
    assert breaker.admits(task, began_s)
    breaker.record(task, task, Report(Outcome.DONE), now_s=began_s + 1, began_s=began_s)


@pytest.mark.parametrize(
    ("outlook", "spared_until_s"),
    [
        (Outlook(Others.HEALTHY, open=3), 3_000),
        (Outlook(Others.UNKNOWN, open=3), 720),
        (Outlook(Others.NONE, open=21), 720),
        (Outlook(Others.NONE, open=20), 0),
    ],
)
def test_a_loop_spares_tasks_for_as_long_as_that_can_help(outlook, spared_until_s):
    breaker = Breaker(pause_s_max=30)
    spared = [at_s for at_s in range(0, 3_000, 60) if not fail(breaker, f"t{at_s}", at_s, outlook)]
    assert spared == list(range(120, spared_until_s, 60))


def test_a_success_gives_the_next_outage_its_ten_minutes():
    breaker = Breaker(pause_s_max=30)
    for began_s in (0, 1_000):
        uses = [fail(breaker, f"t{began_s + s}", began_s + s) for s in (0, 1, 2, 500, 700)]
        assert uses == [True, True, False, False, True]
        succeed(breaker, "good", began_s + 800)


@pytest.mark.parametrize("others", Others)
def test_the_retry_of_a_single_task_is_left_to_other_workers(others):
    breaker, outlook = Breaker(), Outlook(others, open=1)
    assert [fail(breaker, "t", at_s, outlook) for at_s in (0, 1)] == [True, others is Others.NONE]


def test_bad_inputs_in_a_row_cause_one_pause():
    breaker = Breaker()
    assert [fail(breaker, task, 0) for task in "abc"] == [True, True, False]
    succeed(breaker, "good", 1)
    assert all(fail(breaker, task, 3) for task in ["c", *map(str, range(500))])


def test_a_task_that_meets_two_outages_has_no_bad_input():
    breaker = Breaker()
    fail(breaker, "a", 0)
    succeed(breaker, "good", 60)
    assert [fail(breaker, task, 70) for task in "abc"] == [True, True, False]


def test_a_success_that_began_before_an_outage_proves_nothing():
    breaker = Breaker()
    fail(breaker, "a", 10)
    succeed(breaker, "slow", 9)
    assert [fail(breaker, task, 11) for task in "abc"] == [True, True, False]


def test_an_error_after_which_a_task_has_succeeded_is_not_the_inputs():
    breaker = Breaker()
    for at_s in (0, 10):
        fail(breaker, "unlucky", at_s)
        succeed(breaker, "other", at_s + 1)
    succeed(breaker, "unlucky", 20)
    assert [fail(breaker, task, 30) for task in "abc"] == [True, True, False]


def test_probes_spread_over_the_queue_and_a_hung_one_is_replaced():
    breaker, places = Breaker(pause_s_max=30, probe_s_max=30), []
    for number in range(6):
        fail(breaker, str(number), 60 * number)
        places.append(breaker.probe_place)
    assert places[2:] == [1, 0.5, 0.75, 0.25]
    assert breaker.admits("a", 400)
    assert not breaker.admits("b", 429)
    assert breaker.admits("b", 430)


def test_a_run_from_before_the_pause_does_not_end_it():
    breaker = Breaker()
    for task in "abc":
        fail(breaker, task, 10)
    breaker.record("job", "slow", Report(Outcome.DONE), now_s=10.5, began_s=9)
    assert breaker.cause is not None


def test_an_error_that_was_taken_for_the_inputs_still_pauses_beside_a_healthy_worker():
    breaker, healthy = Breaker(), Outlook(Others.HEALTHY, 50)
    fail(breaker, "a", 4, healthy)
    succeed(breaker, "good", 5)
    fail(breaker, "a", 9, healthy)
    assert breaker.input_faults.has(DOWN.text)
    assert [fail(breaker, task, 10, healthy) for task in "bc"] == [True, False]


def test_a_last_bad_task_that_the_healthy_worker_never_gets_is_excused_five_times():
    breaker, outlook = Breaker(pause_s_max=30), Outlook(Others.HEALTHY, open=1)
    tries = {}
    for at_s in range(700):
        if breaker.admits("bad", at_s) and "bad" not in breaker.resting(at_s):
            tries[at_s] = fail(breaker, "bad", at_s, outlook)
    excused = [at_s for at_s, uses_attempt in tries.items() if not uses_attempt]
    assert excused == [1, 2, 10, 70, 310]
    assert min(set(tries) - {0, *excused}) == 610


def test_a_success_ends_the_rests():
    breaker = Breaker()
    for task in "abc":
        fail(breaker, task, 0)
    assert breaker.resting(0) == {"c": 1}
    succeed(breaker, "good", 1)
    assert breaker.resting(0) == {}
