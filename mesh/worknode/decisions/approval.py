"""
Approvals that a completed task lacks, as far as the materialized state shows.

Whether a gate applies to the task also depends on the log; see `mesh.replica.enforcement`.
"""

from __future__ import annotations

from typing import NamedTuple

from capability.ids import WorknodeId
from crdt.cells import Dot
from mesh.worknode.items.task_families import gates_for
from mesh.worknode.lifecycle.delivery import ATTESTED, REVIEWED, Verdict
from mesh.worknode.lifecycle.gates import Gate, checked_task
from mesh.worknode.lifecycle.history import history_of, is_plain
from mesh.worknode.resumption.parts import part_of
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import TaskState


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
    history = None if is_plain(record) else history_of(store, task_id)
    delivery = history.current if history else None
    completion = (
        (delivery.hlc, delivery.dot) if delivery else _completion(record, store.task_state(task_id))
    )
    if completion is None:
        return None
    gates = [
        gate
        for gate in gates_for(store, task_id, at_hlc=completion[0])
        if gate.rules.get("enforced")
        and gate.hlc < completion[0]
        and not all(delivery and name in delivery.approvals for name in verdicts_required_by(gate))
    ]
    if not gates or checked_task(store, task_id) or part_of(store, task_id):
        return None
    history = history or history_of(store, task_id)
    if history.is_waived or history.is_done_by_subtasks:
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
    change = task_state.latest_status_change
    if change is None:
        return None
    is_history = any(change.hlc <= creation.hlc for creation in record.creates.values())
    return None if is_history else (change.hlc, change.at)
