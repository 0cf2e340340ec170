"""The attempts on a task: who claimed it and when, what came of it, and what it used."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import filterfalse
from typing import Final, Literal, NotRequired, TypedDict

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_WORK, OP_RELEASE, OP_RESULT
from crdt.hlc import milliseconds
from mesh.features.agents.claim_views import holder_name, result_summary
from mesh.features.agents.questions import Question, threads_of
from mesh.features.agents.run_ends import RunEnd, recorded_ends
from mesh.features.agents.usage import Run, RungView, Usage, is_counted, runs_of, total_usage
from mesh.features.agents.worker_versions import recorded_versions
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.runs.ends import EndCause
from mesh.worknode.lifecycle.duplicates import SPLIT, has_started, was_given_back
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.review_claims import RETURNS
from mesh.worknode.lookup.reading import log
from mesh.worknode.state import task_state
from mesh.worknode.state.task_state import TaskState, is_ok
from mesh.worknode.syntax.text import iso, to_json

#: A task that was claimed more often lists only its latest attempts.
ATTEMPTS_LISTED_MAX: Final = 50

AttemptOutcome = Literal[
    "running",
    "delivered",
    "done",
    "duplicate",
    "rejected",
    "returned",
    "failed",
    "asked",
    "released",
    "lost",
    "cancelled",
]
_OUTCOMES: Final[dict[str, AttemptOutcome]] = {
    task_state.HOLDS: "running",
    task_state.RELEASED: "released",
    task_state.FREED: "released",
    task_state.FAILED: "failed",
    "cancelled": "cancelled",
    "expired": "cancelled",
}


class Attempt(TypedDict):
    """
    One attempt at a task: who claimed it, when, how it ended and what resources it used.

    Attributes:
        attempt: The claim's number. There are gaps, since reviewers and landers claim too.
        run: The number that people see, which counts only the runs of agents.
        outcome: `delivered` means submitted and awaiting review or merge, and `rejected` that one
            of those failed; `duplicate` finished after another attempt's result; `lost` was taken
            over or ran beside the winner; `released`, `asked` (stopped to ask a question) and
            `returned` (by a lander, as after a conflict) used none of the task's retries.
        reason: The failure reason, the question, or the first line of the result; also the error of
            a run that was released.
        cause: Why a `released` run has ended, if that is recorded; also `restarted` in a part.
        explanation: That cause in words, or who or what has ended the run.
        agent: The coding agent that ran; `agent_session` is the id with which it can be resumed.
        no_verdict: The agent's answer was taken as done although it had no verdict.
        usage_is_partial: The agent did not report all of its requests, so `usage` is a lower bound.
        worker_version: The `MESH_WORKER_VERSION` of its worker, if that had one.
        rung: Its place on its worker's ladder of models, if that had several.
    """

    attempt: int
    run: int
    by: str
    node_id: str
    started: str
    ended: str | None
    outcome: AttemptOutcome
    reason: str | None
    cause: EndCause | Literal["stopped"] | None
    explanation: str | None
    usage: Usage
    agent: str | None
    agent_session: str | None
    model: str | None
    no_verdict: bool
    usage_is_partial: bool
    worker_version: NotRequired[str]
    rung: NotRequired[RungView]


def listed_runs(replica: Replica, task: WorknodeId) -> list[Run]:
    """Return the runs that people see and number: not the claims that lost a race at once."""
    runs = runs_of(replica, task)
    if len(runs) < 2:
        return runs
    record = replica.store.worknodes[task]
    state = replica.store.task_state(task)
    # A run that ends with a question can be as short as a race.
    askers = {(it.signer, it.question["attempt"]) for it in threads_of(replica, task)}

    def has_only_raced(run: Run) -> bool:
        claim = run.claim
        if state.outcomes[claim.at] != task_state.LOST or is_counted(replica, task, run):
            return False
        if (replica.author_of(claim.at), claim.attempt) in askers:
            return False
        # Without a release, its machine may be apart, and still running the task.
        is_released = any(it.code == OP_RELEASE and claim.at in it.cites for it in record.steps)
        is_split = was_given_back(record, state, claim)
        return is_released and not (is_split or has_started(record, state, claim))

    return list(filterfalse(has_only_raced, runs))


def attempts_of(context: Context, task_id: WorknodeId, questions: list[Question]) -> list[Attempt]:
    """
    Return the latest attempts by agents to do a task, oldest first.

    *questions* are those asked on the task, and identify the attempts that ended with a question.
    """
    replica = context.node.replica
    state = replica.store.task_state(task_id)
    questions_by_attempt = {question["attempt"]: question["text"] for question in questions}
    returns = {
        stored["attempt"]: str(stored.get("reason"))
        for _, _, value in log(replica, task_id, NS_WORK, RETURNS)
        if isinstance(stored := to_json(value), dict) and type(stored.get("attempt")) is int
    }
    ends = recorded_ends(replica, task_id)
    versions = recorded_versions(replica, task_id)
    attempts: list[Attempt] = []
    for number, run in list(enumerate(listed_runs(replica, task_id), 1))[-ATTEMPTS_LISTED_MAX:]:
        claim = run.claim
        author = replica.author_of(run.claim.at)
        outcome = _outcome(state, run)
        reason = run.reported.stopped and f"stopped: {run.reported.stopped}"
        if run.result is not None:
            reason = result_summary(replica, run.result)
        elif outcome == "failed" and run.end is not None and run.end.code == OP_RESULT:
            reason = result_summary(replica, run.end)
        elif outcome == "released" and history_of(replica.store, task_id).is_met_in(claim):
            outcome = "done"
            reason = "found the goal met"
        elif outcome == "released" and claim.attempt in questions_by_attempt:
            outcome = "asked"
            reason = questions_by_attempt[claim.attempt]
        elif outcome == "delivered" and claim.attempt in returns:
            outcome = "returned"
            reason = returns[claim.attempt]
        end = ends.get((author, claim.attempt))
        if outcome == "lost" and end and end.cause == SPLIT:
            outcome = "released"
        elif outcome != "released" and not (end and end.cause == "restarted"):
            end = None
        attempts.append(
            {
                "attempt": claim.attempt,
                "run": number,
                "by": holder_name(context, claim),
                "node_id": author.hex(),
                "started": iso(milliseconds(claim.hlc)),
                "ended": None if run.end is None else iso(milliseconds(run.end.hlc)),
                "outcome": outcome,
                "reason": end.detail if end and end.cause == "error" else reason,
                "explanation": end.explanation if end else _ended_by(context, state, run),
                "cause": "stopped" if run.reported.stopped else end.cause if end else None,
                "usage": total_usage([run]),
                "agent": run.reported.agent,
                "agent_session": run.reported.agent_session,
                "model": run.reported.model,
                "no_verdict": run.reported.no_verdict,
                "usage_is_partial": run.reported.is_partial,
            }
        )
        _add_optional(attempts[-1], versions.get((author, claim.hlc)), run.reported.rung)
    return attempts


def _add_optional(attempt: Attempt, version: str | None, rung: RungView | None) -> None:
    if version:
        attempt["worker_version"] = version
    if rung:
        attempt["rung"] = rung


def _ended_by(context: Context, state: TaskState, run: Run) -> str | None:
    """Say who or what has ended a run that did not end by itself."""
    outcome = state.outcomes[run.claim.at]
    if outcome == task_state.TAKEN_OVER:
        return "its machine stopped responding, so the task was taken over"
    if outcome != task_state.RELEASED or run.end is None:
        return None
    author_of = context.node.replica.author_of
    ender = author_of(run.end.at), run.end.session
    is_own = ender == (author_of(run.claim.at), run.claim.session)
    return None if is_own else f"released by {holder_name(context, run.end)}"


def error_of(
    replica: Replica, task_id: WorknodeId, run: Run, ends: Mapping[tuple[NodeKey, int], RunEnd]
) -> str | None:
    """Return the error that has ended *run*, also if it used no attempt; *ends* are the task's."""
    outcome = _outcome(replica.store.task_state(task_id), run)
    if outcome == "failed" and run.end is not None and run.end.code == OP_RESULT:
        return result_summary(replica, run.end) or ""
    end = ends.get((replica.author_of(run.claim.at), run.claim.attempt))
    return end.detail if end and end.cause == "error" else None


def _outcome(state: TaskState, run: Run) -> AttemptOutcome:
    if run.result is not None:
        if not is_ok(run.result):
            return "rejected"
        return "duplicate" if state.outcomes[run.result.at] == task_state.ALTERNATE else "done"
    if run.is_delivered:
        return "delivered"
    return _OUTCOMES.get(state.outcomes[run.claim.at], "lost")
