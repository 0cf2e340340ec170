"""Whose fault an error of the provider is, whatever its words."""

from __future__ import annotations

import pytest

from mesh.runs.breaker import Breaker
from mesh.runs.outcomes import Fault, Outcome
from mesh.worker.agents.run import PROBE, REFUSED_RUNS_MAX
from tests.mesh.worker.agents.attempts import failed, finish, resumed, start
from tests.mesh.worker.agents.conversing import STARTED, answer, conclude, result_event, say

__all__ = ["start"]


def refuse(start, times, message="Words of next year"):
    """Return the last of several runs that are refused midway, and its next command."""
    for number in range(times):
        say(run := start(), answer("Reading")[0], *failed(message))
        command = run.follow_up(1)
        if number < REFUSED_RUNS_MAX - 1:
            assert command is None
            report = Breaker().record("job", "task", run.finish(1), releases=9, now_s=0)
            assert (report.outcome, report.is_agents_fault) == (Outcome.WORKER_FAILED, True)
    return run, command


@pytest.mark.parametrize("message", ["Words of next year", "unexpected status 500"])
def test_the_third_refusal_is_the_tasks_if_the_model_answers_a_probe(start, message):
    run, probe = refuse(start, REFUSED_RUNS_MAX, message)
    assert (probe.argv, probe.stdin) == (("codex",), PROBE.encode())
    report = finish(run, 40, "probe")
    assert report.outcome is Outcome.TASK_FAILED and message in report.text
    usage = report.records[0].arguments
    assert (usage["input_tokens"], usage["agent_session"], resumed(start())) == (40, "one", "one")


def test_it_never_is_while_the_probe_fails_too(start):
    for _ in range(3):
        run, _ = refuse(start, REFUSED_RUNS_MAX)
        say(run, *failed("Words of next year"))
        assert run.follow_up(1) is None and run.finish(1).fault is Fault.PROVIDER


def test_a_run_that_ends_starts_the_count_again(start):
    refuse(start, REFUSED_RUNS_MAX - 1)
    finish(start())
    assert refuse(start, 1)[1] is None


def test_a_correction_during_a_probe_gets_the_whole_task(start):
    run, _ = refuse(start, REFUSED_RUNS_MAX)
    say(run, {**STARTED, "thread_id": "probe"}, *answer("DONE: ready"))
    command = run.another_turn("Use blue")
    assert (command.argv, command.stdin) == (("codex",), b"The task\n\nUse blue\n")


USED = {"usage": {"input_tokens": 9}}


@pytest.mark.parametrize(
    ("evidence", "is_outside"),
    [
        ({}, True),
        ({**USED, "api_error_status": 400}, True),
        ({**USED, "terminal_reason": "api_error"}, True),
        ({"result": "The queue is too long", "api_error_status": 504}, True),
        ({"result": "The stream was idle for too long"}, True),
        (USED, False),
        ({"subtype": "error_max_budget_usd"}, False),
    ],
)
def test_evidence_decides_and_not_the_words(evidence, is_outside):
    report = conclude("claude", result_event("No.", is_error=True, **evidence), 1)
    assert report.outcome is (Outcome.WORKER_FAILED if is_outside else Outcome.TASK_FAILED)
