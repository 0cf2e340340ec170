"""
A task's status, of which there are three.

- The *register* `status` holds the last value that was written.
- The *replayed* status follows from all claims, results and written statuses in the order of the
  clock. Until a task is first claimed, it is the register's. `status_of` returns it.
- The *standing* status follows from the facts, and decides the stage. It differs from the replayed
  one after a race, until `mirror` has repaired that. `standing_status` returns it.
"""

from __future__ import annotations

from typing import Final

from capability.ops import NS_PLAIN
from mesh.worknode.lifecycle.history import History, is_plain
from mesh.worknode.state.record import CLOSED, Worknode
from mesh.worknode.state.store import STATUS
from mesh.worknode.state.task_state import CANCELLED, COMPLETED, FAILED, FREE, TaskState

#: Retries after a failure, unless the task sets `max_retries`.
RETRIES_DEFAULT: Final = 3


def status_of(record: Worknode, task_state: TaskState) -> str:
    """Return a task's status, which is `failed` once it is out of retries; empty if unset."""
    if not task_state.highest_attempt:
        value = record.value(*STATUS)
        return value if isinstance(value, str) else ""
    is_idle = task_state.failures and task_state.status in FREE and task_state.holder is None
    return FAILED if is_idle and _is_spent(record, task_state) else task_state.status


def standing_status(history: History) -> str:
    """Return the status that follows from the facts, whichever write came last."""
    if history.completion:
        return COMPLETED
    if history.cancellation:
        return CANCELLED
    replayed = status_of(history.record, history.state)
    if not _is_outdated(replayed, history):
        return replayed
    if history.current:
        return "in_progress"
    return FAILED if _is_spent(history.record, history.state) else "pending"


def _is_outdated(replayed: str, history: History) -> bool:
    """Whether the status by the clock is wrong for a task that is neither done nor cancelled."""
    if replayed == FAILED:
        is_declared_failed = history.state.status == FAILED
        if is_declared_failed or not history.stored:
            return False
        # It is out of retries. But two machines that return one delivery count two failures,
        # perhaps after the next delivery, which must still get its turn.
        return history.current is not None
    if replayed == "in_progress":
        if history.state.holder or is_plain(history.record):
            return False
        # Nobody holds it. A caller who set this status meant it. If it only came with a delivery,
        # it lasts as long as a delivery is current.
        return history.is_status_incidental
    return replayed in CLOSED


def _is_spent(record: Worknode, task_state: TaskState) -> bool:
    return task_state.failures > _retries_max(record)


def is_last_retry(record: Worknode, task_state: TaskState) -> bool:
    """Whether a task has failed before, and one more failure would use up its retries."""
    return task_state.failures >= max(1, _retries_max(record))


def _retries_max(record: Worknode) -> int:
    tries = record.value(NS_PLAIN, "max_retries")
    return max(0, tries) if type(tries) is int else RETRIES_DEFAULT
