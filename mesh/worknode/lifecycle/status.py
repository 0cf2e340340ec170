"""A task's status: as replay gives it, and as its history does."""

from __future__ import annotations

from typing import Final

from capability.ops import NS_PLAIN
from crdt.cells import REGISTER, RegisterCell
from mesh.worknode.lifecycle.history import History, is_plain
from mesh.worknode.record import CLOSED, Worknode
from mesh.worknode.store import STATUS
from mesh.worknode.task_state import CANCELLED, COMPLETED, FAILED, FREE, TaskState

#: Retries after a failure, unless the task sets `max_retries`.
RETRIES_DEFAULT: Final = 3


def status_of(record: Worknode, task_state: TaskState) -> str:
    """Return a task's status, which is `failed` once it is out of retries; empty if unset."""
    if not task_state.highest_attempt:
        status = record.cells.get((*STATUS, REGISTER))
        value = status.value if isinstance(status, RegisterCell) else None
        return value if isinstance(value, str) else ""
    is_idle = task_state.failures and task_state.status in FREE and task_state.holder is None
    return FAILED if is_idle and _is_spent(record, task_state) else task_state.status


def standing_status(history: History) -> str:
    """Return the status that follows from the facts, whichever write came last."""
    record, state, delivery = history.record, history.state, history.current
    if history.completion or history.cancellation:
        return COMPLETED if history.completion else CANCELLED
    status = status_of(record, state)
    # Two machines that return one delivery count two failures, perhaps after the next delivery.
    is_overtaken = history.stored and delivery and state.status in FREE and status == FAILED
    is_marked = status == "in_progress" and not state.holder and history.is_status_incidental
    if status in CLOSED or is_overtaken or (is_marked and not is_plain(record)):
        status = "in_progress" if delivery else FAILED if _is_spent(record, state) else "pending"
    return status


def _is_spent(record: Worknode, task_state: TaskState) -> bool:
    cell = record.cells.get((NS_PLAIN, "max_retries", REGISTER))
    tries = cell.value if isinstance(cell, RegisterCell) else None
    return task_state.failures > (max(0, tries) if type(tries) is int else RETRIES_DEFAULT)
