"""The attempt state machine."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.core.workers import ClaimState
from mesh.runs.attempt import (
    LINGER_S,
    Aborted,
    Attempt,
    ClaimChanged,
    Event,
    Exited,
    Noticed,
    Output,
    Stop,
    Tick,
    final_call,
)
from mesh.runs.outcomes import Call, Fault, Outcome, Report

USAGE = (Call("usage_record", {}),)
SUCCESS = Exited(Report(Outcome.DONE, "result", records=USAGE))
FAILURE = Exited(Report(Outcome.TASK_FAILED, "exit code 1", records=USAGE))


def after(*events: Event) -> Attempt:
    attempt = Attempt(last_output_s=0)
    for event in events:
        attempt.handle(event, 0)
    return attempt


@pytest.mark.parametrize(
    ("events", "outcome"),
    [
        ([SUCCESS], Outcome.DONE),
        ([FAILURE], Outcome.TASK_FAILED),
        ([Stop(), SUCCESS], Outcome.INTERRUPTED),
        ([SUCCESS, Stop()], Outcome.DONE),
        ([Aborted(Report(Outcome.WORKER_FAILED)), Stop(), SUCCESS], Outcome.WORKER_FAILED),
        ([ClaimChanged(ClaimState.SUPERSEDED), SUCCESS], Outcome.LOST),
        ([SUCCESS, ClaimChanged(ClaimState.SUPERSEDED)], Outcome.DONE),
        ([FAILURE, ClaimChanged(ClaimState.SUPERSEDED)], Outcome.LOST),
        ([SUCCESS, ClaimChanged(ClaimState.WITHDRAWN)], Outcome.LOST),
        ([ClaimChanged(ClaimState.COMPLETED), FAILURE], Outcome.DONE),
        ([ClaimChanged(ClaimState.DELIVERED), Stop(), FAILURE], Outcome.DONE),
        ([ClaimChanged(ClaimState.FAILED), SUCCESS], Outcome.TASK_FAILED),
        ([ClaimChanged(ClaimState.RELEASED), SUCCESS], Outcome.DEFERRED),
        ([SUCCESS, ClaimChanged(ClaimState.BLOCKED)], Outcome.NEEDS_ANSWER),
    ],
)
def test_outcome_follows_from_the_order_of_events(events: list[Event], outcome: Outcome) -> None:
    report = after(*events).report()
    assert (report.outcome, report.records) == (outcome, USAGE)


def test_command_that_reported_itself_may_finish_but_not_run_for_ever() -> None:
    attempt = after(ClaimChanged(ClaimState.COMPLETED))
    attempt.handle(Tick(), LINGER_S)
    was_terminated = attempt.must_terminate
    attempt.handle(Tick(), LINGER_S + 1)
    assert (was_terminated, attempt.must_terminate) == (False, True)
    assert attempt.report().outcome is Outcome.DONE


@pytest.mark.parametrize(
    ("events", "was_cut_short"),
    [
        ([FAILURE], False),
        ([Exited(FAILURE.report, by_signal=True)], True),
        ([Aborted(Report(Outcome.TASK_FAILED, "stalled")), SUCCESS], True),
        ([Aborted(Report(Outcome.TASK_FAILED, "not started"))], False),
        ([Exited(Report(Outcome.WORKER_FAILED, fault=Fault.QUOTA))], True),
        ([Aborted(Report(Outcome.WORKER_FAILED, fault=Fault.LOGIN)), FAILURE], False),
        ([ClaimChanged(ClaimState.FAILED), Stop(), FAILURE], False),
    ],
)
def test_effects_are_unknown_unless_the_command_chose_its_end(
    events: list[Event], was_cut_short: bool
) -> None:
    assert after(*events).was_cut_short is was_cut_short


def test_silence_is_a_stall() -> None:
    attempt = Attempt(last_output_s=0, stall_s=10)
    attempt.handle(Output(), 8)
    attempt.handle(Tick(), 17)
    assert not attempt.must_terminate
    attempt.handle(Tick(), 19)
    assert attempt.report() == Report(Outcome.TASK_FAILED, "stalled: no output for 10 s")


EVENTS = st.lists(
    st.sampled_from([Stop(), Tick(), Output(), Aborted(Report(Outcome.TASK_FAILED))])
    | st.sampled_from(ClaimState).map(ClaimChanged)
)


@given(EVENTS, EVENTS)
def test_terminated_command_never_completes_its_task(
    before: list[Event], later: list[Event]
) -> None:
    attempt = after(*before, Stop(), SUCCESS, *later)
    call = final_call("t", attempt.report(), folder="/", has_run=True)
    assert call is None or call.operation != "done" or not attempt.claim.accepts("done")


@pytest.mark.parametrize("outcome", [outcome for outcome in Outcome if outcome is not Outcome.LOST])
def test_every_outcome_of_a_held_claim_ends_it(outcome: Outcome) -> None:
    assert final_call("t", Report(outcome), folder="/", has_run=False) is not None


@pytest.mark.parametrize(
    ("is_final", "events", "outcome"),
    [
        (True, (), Outcome.TASK_FAILED),
        (True, (Noticed(),), Outcome.STOPPED),
        (False, (), Outcome.STOPPED),
    ],
)
def test_a_final_failure_outlasts_a_budget_that_the_code_has_not_met(is_final, events, outcome):
    attempt = Attempt(0, is_cooperative=True)
    refusal = Exited(Report(Outcome.TASK_FAILED, "unknown order", is_final=is_final))
    for event in (Aborted(Report(Outcome.STOPPED, "the budget")), *events, refusal):
        attempt.handle(event, 0)
    assert attempt.report().outcome is outcome
