"""
How a run has ended: one table for a task's attempts, the metrics and the spans.

A node reads a run's end from the log, and a worker from its `Attempt`. Both name it here.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

from mesh.core.workers import ClaimState
from mesh.runs.attempt import Attempt
from mesh.runs.outcomes import Outcome

#: The label `outcome` of the metrics, and the `mesh.outcome` of a span.
RunOutcome = Literal["done", "failed", "waiting", "deferred", "stopped", "lost"]
#: Why a run has ended without a result of its task, and without using an attempt.
EndCause = Literal[
    "error", "waiting", "deferred", "subtasks", "interrupted", "crashed", "restarted", "split",
    "expired", "unfit",
]  # fmt: skip


class End(NamedTuple):
    """A cause's outcome and explanation. `{detail}` stands for a text recorded with the cause."""

    outcome: RunOutcome
    explanation: str


ENDS: Final[Mapping[EndCause, End]] = {
    "error": End("failed", "the error used no attempt, since the worker seemed at fault"),
    "waiting": End("waiting", "its handler began to wait for {detail}"),
    "deferred": End("deferred", "deferred for {detail}"),
    "subtasks": End("waiting", "it left subtasks to wait for"),
    "interrupted": End("stopped", "its worker was stopped"),
    "crashed": End("failed", "its worker died"),
    "restarted": End("waiting", "its handler called task.restart"),
    "split": End("stopped", "it never started, since a split began as the task was claimed"),
    "expired": End(
        "stopped", "it never started, since the task had expired when it was taken over"
    ),
    "unfit": End("stopped", "its worker left the task to others: {detail}"),
}
_BY_REPORT: Final[Mapping[Outcome, RunOutcome]] = {
    Outcome.DONE: "done",
    Outcome.TASK_FAILED: "failed",
    Outcome.WORKER_FAILED: ENDS["error"].outcome,
    Outcome.DEFERRED: ENDS["deferred"].outcome,
    Outcome.INTERRUPTED: ENDS["interrupted"].outcome,
    Outcome.STOPPED: "stopped",
    Outcome.LOST: "lost",
    Outcome.NEEDS_ANSWER: "waiting",
}


def has_ended_in_a_wait(attempt: Attempt) -> bool:
    # `sleep` and `receive` release the claim, and then interrupt the handler.
    is_suspended = attempt.claim is ClaimState.RELEASED and attempt.is_interrupted
    return is_suspended or attempt.claim is ClaimState.BLOCKED


def outcome_of(attempt: Attempt, cause: EndCause | None = None) -> RunOutcome:
    """Return how a handler's run has ended, as its worker knows it, perhaps with its *cause*."""
    if cause is not None:
        return ENDS[cause].outcome
    if has_ended_in_a_wait(attempt):
        return ENDS["waiting"].outcome
    if attempt.claim is ClaimState.RELEASED:
        return ENDS["deferred"].outcome
    if attempt.has_concluded:
        return "failed" if attempt.claim is ClaimState.FAILED else "done"
    return _BY_REPORT[attempt.report().outcome if attempt.has_report else Outcome.INTERRUPTED]
