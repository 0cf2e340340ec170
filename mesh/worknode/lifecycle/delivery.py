"""The fields that show a task's delivery. `mesh.worknode.lifecycle` reads and writes them."""

from __future__ import annotations

from typing import Final, Literal

from mesh.worknode.state.task_state import TaskState

#: Plain registers: the delivery, its result, the landing target, and the merge that landed it.
DELIVERED: Final = "delivered"
RESULT: Final = "_result"
LAND: Final = "_land"
LANDED: Final = "_landed"
#: A plain register: what the lander knows of the task's pull request.
PULL_RECORD: Final = "_pull_request"
#: Plain registers: the latest hold, and the question that an agent asked instead of delivering.
HOLD: Final = "_hold"
QUESTION: Final = "_question"
#: A plain register: it marks a revert task, and names the landing to revert.
REVERT: Final = "_revert"
#: A plain set with the number of every attempt that ended in a delivery.
DELIVERED_ATTEMPTS: Final = "_delivered_attempts"

#: The approval registers: a validator's verdict, a person's, and a decision to skip both.
type Verdict = Literal["attested", "reviewed", "override"]
ATTESTED: Final = "attested"
REVIEWED: Final = "reviewed"
OVERRIDE: Final = "override"


def reopened_hlc(task_state: TaskState) -> int:
    """Return the timestamp at which a completed task was last reopened; 0 if it never was."""
    return (
        task_state.reopened[0]
        if task_state.reopened and isinstance(task_state.reopened[0], int)
        else 0
    )
