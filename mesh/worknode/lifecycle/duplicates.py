"""
Duplicate work: tasks on which two agents worked at the same time, as far as the log shows it.

Ordinary tasks run at least once. Across a partition, or after a takeover, two attempts can overlap.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from capability.ops import NS_WORK, OP_RELEASE
from crdt.cells import LOG, DotCell, dot_entry
from crdt.hlc import milliseconds
from mesh.worknode.lifecycle.review_claims import review_claims, signed_values
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.task_state import ALTERNATE, COMPLETED, LOST, TAKEN_OVER, Step, TaskState

#: A claim that lost a race and was released this soon never started its work. A guess: workers wait
#: for their competitors to see a claim, for well under a second, before they start.
_RACE_MS: Final = 2_000
#: The log of why a task's runs have ended, and the cause of a claim that a split has overtaken.
RUN_ENDS: Final = "_reruns"
SPLIT: Final = "split"
#: The cause of a run whose worker's code or rights did not fit the task.
UNFIT: Final = "unfit"


class Duplication(StrEnum):
    """The kinds of evidence that two agents worked on the same task, strongest first."""

    FINISHED_TWICE = "finished twice"
    CLAIMED_TWICE = "claimed concurrently"
    TAKEN_OVER = "taken over"
    #: Only `steps.divide_steps` shows it, as when each side of a partition has resumed the task.
    STEPS_DISCARDED = "steps discarded"


def duplication(record: Worknode, task_state: TaskState) -> Duplication | None:
    """
    Return the evidence that two agents worked on a task at once; None if there is none.

    An ordinary retry after a failure is not duplicated work, and neither is anything that
    reviewers and landers do.
    """
    outcomes = task_state.outcomes
    reviews = review_claims(record, task_state)
    if any(outcomes[result.at] == ALTERNATE for result in distinct_alternates(record, task_state)):
        return Duplication.FINISHED_TWICE
    runs = [claim for claim in task_state.claims.values() if claim.at not in reviews]
    for claim in runs:
        is_winner = task_state.result is not None and claim.attempt == task_state.result.attempt
        has_lost = outcomes[claim.at] == LOST or (outcomes[claim.at] == COMPLETED and not is_winner)
        if has_lost and claim.at not in task_state.late and has_started(record, task_state, claim):
            return Duplication.CLAIMED_TWICE
    taken_over = (claim for claim in runs if outcomes[claim.at] == TAKEN_OVER)
    is_taken_over = any(not was_given_back(record, task_state, claim) for claim in taken_over)
    return Duplication.TAKEN_OVER if is_taken_over else None


def distinct_alternates(record: Worknode, task_state: TaskState) -> list[Step]:
    """Return a task's alternate results, except where two landers accepted the same delivery."""
    if not task_state.alternates:
        return []
    reviews = review_claims(record, task_state)

    def run_of(result: Step) -> Step:
        claim = task_state.claims[task_state.order(dot_entry(result.at))[0], result.attempt]
        return reviews.get(claim.at, claim)

    winner = task_state.result and run_of(task_state.result)
    is_reviewed = winner in reviews.values()
    return [one for one in task_state.alternates if not (is_reviewed and run_of(one) == winner)]


def was_given_back(record: Worknode, task_state: TaskState, claim: Step) -> bool:
    """Whether a split overtook *claim*, so that its run never started."""
    given_back = task_state.order(dot_entry(claim.at))[0], f"{SPLIT} {claim.attempt}"
    ends = signed_values(record, task_state, (NS_WORK, RUN_ENDS, LOG))
    return any((author, text) == given_back for author, _, text in ends)


def was_left_by_unfit(record: Worknode) -> bool:
    ends = record.cells.get((NS_WORK, RUN_ENDS, LOG))
    texts = (text for _, text in ends.dots.values()) if isinstance(ends, DotCell) else ()
    return any(str(text).startswith(UNFIT) for text in texts)


def has_started(record: Worknode, task_state: TaskState, claim: Step) -> bool:
    """Whether work has probably begun under a lost claim."""
    return not was_given_back(record, task_state, claim) and _lasted_ms(record, claim) > _RACE_MS


def _lasted_ms(record: Worknode, claim: Step) -> int:
    """Return how long a lost claim lasted. Its node releases it on learning of the loss."""
    releases = (
        step.hlc for step in record.steps if step.code == OP_RELEASE and claim.at in step.cites
    )
    return milliseconds(min(releases, default=claim.hlc)) - milliseconds(claim.hlc)
