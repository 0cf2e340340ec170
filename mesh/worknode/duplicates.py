"""
Duplicate work: tasks on which two agents worked at the same time, as far as the log shows it.

Ordinary tasks run at least once. Across a partition, or after a takeover, two attempts can overlap.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from capability.ops import OP_RELEASE
from crdt.hlc import milliseconds
from mesh.worknode.record import Worknode
from mesh.worknode.task_state import ALTERNATE, COMPLETED, LOST, TAKEN_OVER, Step, TaskState

#: A claim that lost a race and was released this soon never started its work. A guess: workers wait
#: for their competitors to see a claim, for well under a second, before they start.
_RACE_MS: Final = 2_000


class Duplication(StrEnum):
    """The kinds of evidence that two agents worked on the same task, strongest first."""

    FINISHED_TWICE = "finished twice"
    CLAIMED_TWICE = "claimed concurrently"
    TAKEN_OVER = "taken over"


def duplication(record: Worknode, task_state: TaskState) -> Duplication | None:
    """
    Return the evidence that two agents worked on a task at once; None if there is none.

    An ordinary retry after a failure is not duplicated work.
    """
    outcomes = task_state.outcomes
    if ALTERNATE in outcomes.values():
        return Duplication.FINISHED_TWICE
    for claim in task_state.claims.values():
        is_winner = task_state.result is not None and claim.attempt == task_state.result.attempt
        has_lost = outcomes[claim.at] == LOST or (outcomes[claim.at] == COMPLETED and not is_winner)
        if has_lost and claim.at not in task_state.late and _lasted_ms(record, claim) > _RACE_MS:
            return Duplication.CLAIMED_TWICE
    return Duplication.TAKEN_OVER if TAKEN_OVER in outcomes.values() else None


def _lasted_ms(record: Worknode, claim: Step) -> int:
    """
    Return the time in ms from a claim that lost a race for a task until its release.

    The claiming node releases the claim when it learns of the loss. Returns 0 if it has not yet.
    """
    releases = (
        step.hlc for step in record.steps if step.code == OP_RELEASE and claim.at in step.cites
    )
    return milliseconds(min(releases, default=claim.hlc)) - milliseconds(claim.hlc)
