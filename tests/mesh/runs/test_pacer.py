"""The five rules of the pacer."""

from __future__ import annotations

import pytest
from attrs import evolve

from mesh.runs.pacer import Failure, Others, Outlook, Pacer, Source

BACKLOG = Outlook(others=Others.NONE, open=100, untried=100)
FEW = Outlook(others=Others.NONE, open=3, untried=3)
BESIDE_HEALTHY = Outlook(others=Others.HEALTHY, open=3, untried=3)
LIMITED = ("RateLimitError: 429", Source.RATE_LIMIT)
DOWN = ("ConnectionError: the provider cannot be reached", Source.OUTAGE)
BUG = ("KeyError: 'label'", Source.UNKNOWN)


def new_pacer(patience_s=None):
    return Pacer(jobs=5, patience_s=patience_s)


def is_spared(pacer, task, at_s, error=DOWN, outlook=BACKLOG):
    """Fail a run of *task* that takes no time."""
    text, source = error
    failure = Failure(task=str(task), text=text, source=source, began_s=at_s)
    return pacer.note_failure(failure, outlook, at_s)


def succeed(pacer, task, at_s):
    pacer.note_success(str(task), began_s=at_s, now_s=at_s)


def paused(error=DOWN):
    pacer = new_pacer()
    assert [is_spared(pacer, task, 0, error) for task in "abc"] == [False, False, True]
    return pacer


def row_that_pauses(pacer, at_s):
    return next(length for length in range(1, 999) if is_spared(pacer, f"new {length}", at_s))


# -- rule 1 -------------------------------------------------------------------------------------


def test_each_tasks_first_429_withholds_a_job_down_to_one():
    pacer, withheld = new_pacer(), []
    for task in "aabcdef":
        is_spared(pacer, task, 0, LIMITED, FEW)
        withheld.append(pacer.slowdown.withheld)
    assert withheld == [1, 1, 2, 3, 4, 4, 4]


def test_a_spared_tasks_next_429_counts_as_its_first():
    pacer = paused(LIMITED)
    for task in "abc":
        is_spared(pacer, task, 0, LIMITED)
    assert pacer.slowdown.withheld == 4


def test_other_failures_withhold_no_job():
    assert paused(DOWN).slowdown.withheld == paused(BUG).slowdown.withheld == 0


def test_a_job_returns_after_ten_successes_or_a_minute():
    pacer = paused(LIMITED)
    for task in range(9):
        succeed(pacer, task, 5)
    assert pacer.slowdown.withheld == 3
    succeed(pacer, 9, 5)
    withheld = []
    for at_s in (64, 65, 124, 125, 999):
        pacer.slowdown.advance(at_s)
        withheld.append(pacer.slowdown.withheld)
    assert withheld == [2, 1, 1, 0, 0]


def test_successes_before_a_429_return_no_job():
    pacer = new_pacer()
    for task in range(50):
        succeed(pacer, task, 0)
    is_spared(pacer, "a", 100, LIMITED)
    succeed(pacer, "b", 101)
    assert pacer.slowdown.withheld == 1


# -- rule 2 -------------------------------------------------------------------------------------


def test_failures_from_outside_make_a_row_however_they_are_worded():
    pacer = new_pacer()
    errors = [DOWN, LIMITED, ("InternalServerError: Bad gateway", Source.OUTAGE), DOWN]
    spared = [is_spared(pacer, task, task, error) for task, error in enumerate(errors)]
    assert spared == [False, False, True, True]


def test_inputs_that_are_each_invalid_in_their_own_way_make_no_row():
    pacer = new_pacer()
    errors = [(f"ValueError: no {word}", Source.UNKNOWN) for word in "abcdefgh"]
    for _ in range(4):
        assert not any(is_spared(pacer, task, 0, error) for task, error in enumerate(errors))


def test_bad_inputs_among_the_failures_of_an_outage_do_not_break_its_row():
    pacer, bad = new_pacer(), ("ValueError: no text", Source.UNKNOWN)
    errors = [BUG, BUG, bad, BUG, BUG]
    spared = [is_spared(pacer, task, 0, error) for task, error in enumerate(errors)]
    assert spared == [False, False, False, False, True]


def test_a_success_breaks_a_row():
    pacer = new_pacer()
    for task in range(9):
        assert not is_spared(pacer, task, task)
        succeed(pacer, "good", task)


def test_a_bad_input_during_an_outage_uses_an_attempt_and_leaves_the_pause():
    pacer = paused(BUG)
    assert not is_spared(pacer, "bad", 1, ("ValueError: no text", Source.UNKNOWN))
    assert pacer.pause.begin_try(1) is not None
    assert is_spared(pacer, "d", 2, BUG)


def test_tries_slow_down_and_spread_over_the_queue():
    pacer, tries = paused(), {}
    for at_s in range(100):
        if (place := pacer.pause.begin_try(at_s)) is not None:
            tries[at_s] = round(place, 1)
            assert is_spared(pacer, at_s, at_s)
    assert tries == {1: 1, 3: 0.4, 7: 0.8, 15: 0.1, 31: 0.5, 61: 0.9, 91: 0.3}


def test_a_try_that_hangs_or_shows_nothing_is_replaced():
    pacer = paused()
    assert [pacer.pause.begin_try(at_s) for at_s in (1, 30, 31, 32)] == [1, None, 1, None]
    pacer.note_no_verdict(began_s=31, now_s=32)
    assert pacer.pause.begin_try(32) == 1


def test_only_a_run_that_began_in_the_pause_ends_it():
    pacer = paused()
    pacer.note_success("slow", began_s=-1, now_s=0.5)
    assert pacer.pause is not None
    succeed(pacer, "try", 1)
    assert pacer.pause is None


@pytest.mark.parametrize("others", Others)
def test_the_retry_of_a_single_task_is_left_to_other_workers(others):
    pacer, outlook = new_pacer(), Outlook(others=others, open=1, untried=1)
    spared = [is_spared(pacer, "t", at_s, BUG, outlook) for at_s in (0, 1)]
    assert spared == [False, others is not Others.NONE]


@pytest.mark.parametrize("others", Others)
@pytest.mark.parametrize("since", ["a like failure", "another failure", "a success"])
def test_a_last_retry_is_left_to_other_workers_only_after_a_like_failure(others, since):
    pacer, outlook = new_pacer(), Outlook(others=others, open=2, untried=0)
    assert not is_spared(pacer, "other", 0, DOWN if since == "another failure" else BUG, outlook)
    if since == "a success":
        succeed(pacer, "third", 1)
    spared = is_spared(pacer, "t", 2, BUG, evolve(outlook, is_last_retry=True))
    assert spared == (since == "a like failure" and others is not Others.NONE)


# -- rule 3 -------------------------------------------------------------------------------------


@pytest.mark.parametrize(("failed_tries", "needed"), [(0, 30), (1, 6)])
def test_a_pause_that_another_task_ends_makes_the_next_row_longer(failed_tries, needed):
    pacer = paused()
    for task in range(failed_tries):
        is_spared(pacer, task, 1)
    succeed(pacer, "good", 5)
    assert row_that_pauses(pacer, 6) == needed


@pytest.mark.parametrize("succeeding", [["c"], range(250)])
def test_a_spared_tasks_success_or_many_others_shorten_the_row_again(succeeding):
    pacer = paused()
    for task in ("good", *succeeding):
        succeed(pacer, task, 1)
    assert row_that_pauses(pacer, 2) == 3


# -- rules 4 and 5 ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("patience_s", "outlook", "spared_until_s"),
    [
        (None, BESIDE_HEALTHY, 3_000),
        (None, Outlook(others=Others.UNKNOWN, open=3, untried=3), 720),
        (None, Outlook(others=Others.NONE, open=21, untried=19), 720),
        (None, Outlook(others=Others.NONE, open=20, untried=20), 0),
        (None, Outlook(others=Others.NONE, open=100, untried=18), 0),
        (None, None, 0),
        (600, FEW, 720),
        (1_800, FEW, 1_920),
        (0, BACKLOG, 0),
        (0, BESIDE_HEALTHY, 0),
    ],
)
def test_a_loop_spares_tasks_for_as_long_as_that_can_help(patience_s, outlook, spared_until_s):
    pacer = new_pacer(patience_s)
    spared = [at_s for at_s in range(0, 3_000, 60) if is_spared(pacer, at_s, at_s, DOWN, outlook)]
    assert spared == list(range(120, spared_until_s, 60))


def arrive_and_fail(pacer, tasks, error, *, is_first_failure=True):
    """Fail each of the *tasks* as it arrives, while the earlier ones wait for their retries."""
    spared = []
    for task in tasks:
        outlook = Outlook(
            others=Others.NONE,
            open=task + 1,
            untried=sum(spared) + is_first_failure,
            is_first_failure=is_first_failure,
        )
        spared.append(is_spared(pacer, task, task, error, outlook))
    return spared


@pytest.mark.parametrize(
    ("error", "patience_s", "tried"),
    [(LIMITED, None, 20), (DOWN, None, 20), (DOWN, 600, 2), (BUG, None, 40)],
)
def test_tasks_that_arrive_steadily_are_a_backlog_only_in_an_outage(error, patience_s, tried):
    spared = arrive_and_fail(new_pacer(patience_s), range(40), error)
    assert spared == [False] * tried + [True] * (40 - tried)


def test_tasks_that_had_failed_before_an_outage_are_no_backlog():
    assert not any(arrive_and_fail(new_pacer(), range(40), DOWN, is_first_failure=False))


def test_after_a_success_the_tasks_of_an_outage_count_as_tried():
    pacer = new_pacer()
    assert not any(arrive_and_fail(pacer, range(18), DOWN))
    succeed(pacer, "good", 18)
    assert not any(arrive_and_fail(pacer, range(18, 36), DOWN))


def formless(key):
    return f"the result at [{key!r}] has the int key 0, not a string", Source.RESULT


def test_results_without_a_json_form_pause_a_loop_and_spare_no_task():
    pacer = new_pacer()
    for task in ("apple", "pear", "plum"):
        assert pacer.pause is None
        assert not is_spared(pacer, task, 0, formless(task))
    assert pacer.pause.begin_try(1) is not None
    assert not is_spared(pacer, "fig", 1, formless("fig"))
    assert pacer.pause.next_try_s == 3


def test_after_the_first_success_a_result_without_a_json_form_is_its_inputs_fault():
    pacer = new_pacer()
    succeed(pacer, "good", 0)
    assert not any(is_spared(pacer, task, 1, formless("score")) for task in range(30))
    assert pacer.pause is None


def test_a_success_gives_the_next_outage_its_ten_minutes():
    pacer = new_pacer()
    for began_s in (0, 1_000):
        spared = [is_spared(pacer, began_s + s, began_s + s) for s in (0, 1, 2, 500, 700)]
        assert spared == [False, False, True, True, False]
        succeed(pacer, began_s + 2, began_s + 800)


def test_no_task_is_spared_for_longer_than_the_patience_beside_a_healthy_worker():
    pacer = new_pacer()
    spared = [is_spared(pacer, "bad", at_s, BUG, BESIDE_HEALTHY) for at_s in (0, 1, 600, 601)]
    assert spared == [False, True, True, False]


def test_a_loop_that_has_lost_its_patience_runs_all_its_jobs():
    pacer = paused(LIMITED)
    assert not is_spared(pacer, "d", 600, LIMITED)
    assert (pacer.pause, pacer.slowdown.withheld) == (None, 0)


@pytest.mark.parametrize(("error", "is_waited_out"), [(LIMITED, True), (BUG, False)])
def test_a_chosen_patience_covers_a_single_task_that_fails_from_outside(error, is_waited_out):
    pacer = new_pacer(3_600)
    assert [is_spared(pacer, "t", at_s, error, FEW) for at_s in (0, 1)] == [False, is_waited_out]


def test_no_patience_withholds_no_job():
    pacer = new_pacer(0)
    is_spared(pacer, "a", 0, LIMITED)
    assert pacer.slowdown.withheld == 0
