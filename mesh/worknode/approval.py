"""
Approvals that a completed task lacks, as far as the materialized state shows.

Whether a gate applies to the task also depends on the log; see `mesh.replica.enforcement`.
"""

from __future__ import annotations

from typing import NamedTuple

from capability.ids import WorknodeId
from capability.ops import NS_APPROVAL
from crdt.cells import REGISTER, Dot, RegisterCell
from mesh.worknode.delivery import (
    ATTESTED,
    OVERRIDE,
    REVIEWED,
    Verdict,
    delivery_of,
    reopened_hlc,
    verdict_on,
)
from mesh.worknode.gates import Gate, checked_task, gates_over
from mesh.worknode.goals import is_done_by_subtasks
from mesh.worknode.record import Worknode
from mesh.worknode.store import STATUS, Store
from mesh.worknode.task_state import TaskState


class UnmetGates(NamedTuple):
    """Gates that lack a verdict, and the timestamp and dot of the task's delivery or completion."""

    gates: list[Gate]
    hlc: int
    dot: Dot


def unmet_gates(store: Store, task_id: WorknodeId) -> UnmetGates | None:
    """
    Return the enforced gates that predate a task's result and lack a verdict.

    Returns None if there are none, or if they were overridden.
    """
    record = store.worknodes.get(task_id)
    if record is None:
        return None
    task_state = record.task_state(store.order)
    if is_done_by_subtasks(record, has_result=task_state.result is not None):
        return None
    delivery = delivery_of(record, task_state)
    document = delivery.document if delivery and delivery.is_current else None
    completion = (
        (delivery.hlc, delivery.dot) if delivery and document else _completion(record, task_state)
    )
    if completion is None:
        return None
    gates = [
        gate
        for gate in gates_over(store, task_id, at_hlc=completion[0])
        if gate.rules.get("enforced")
        and gate.hlc < completion[0]
        and not all(
            document and verdict_on(record, name, document) for name in verdicts_required_by(gate)
        )
    ]
    if not gates or _is_overridden(record, task_state) or checked_task(store, task_id) is not None:
        return None
    return UnmetGates(gates, *completion)


def verdicts_required_by(gate: Gate) -> list[Verdict]:
    """Return the verdicts that a gate requires: `attested` (validator), `reviewed` (person)."""
    needs: dict[Verdict, bool] = {ATTESTED: gate.needs_check, REVIEWED: gate.needs_person}
    return [name for name, is_needed in needs.items() if is_needed]


def _completion(record: Worknode, task_state: TaskState) -> tuple[int, Dot] | None:
    """
    Return the timestamp and id of the write that completed a task.

    Returns None if the task was created as already completed, as in an import.
    """
    if task_state.result is not None:
        return task_state.result.hlc, task_state.result.at
    cell = record.cells.get((*STATUS, REGISTER))
    if not isinstance(cell, RegisterCell):
        return None
    is_history = any(cell.hlc <= creation.hlc for creation in record.creates.values())
    return None if is_history else (cell.hlc, cell.dot)


def _is_overridden(record: Worknode, task_state: TaskState) -> bool:
    cell = record.cells.get((NS_APPROVAL, OVERRIDE, REGISTER))
    return (
        isinstance(cell, RegisterCell) and bool(cell.value) and cell.hlc > reopened_hlc(task_state)
    )
