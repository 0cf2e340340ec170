"""
A cancellation wins over the claims, deliveries and questions that had not seen it.

Replay is last-writer-wins for `status`, and delivering or asking sets that field. A node that knows
of a cancellation does neither, so such a write after one was made without knowing of it. Only a
status that was set for its own sake, as by `mesh reopen`, lifts a cancellation.
"""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, OP_RELEASE
from crdt.cells import REGISTER, SET, DotCell, RegisterCell, dot_entry
from mesh.worknode.delivery import DELIVERED_ATTEMPTS, LANDED, QUESTION
from mesh.worknode.gates import lineage
from mesh.worknode.record import Worknode
from mesh.worknode.store import Store
from mesh.worknode.task_state import EntryOrder, Step, is_status_change, sort_key
from mesh.worknode.text import to_json

CANCELLED: Final = "cancelled"
#: The statuses that accompany a delivery, a question or the release of a claim.
_INCIDENTAL: Final = frozenset({"in_progress", "blocked"})


def standing_cancellation(record: Worknode, order: EntryOrder) -> Step | None:
    """Return the task's cancellation unless it was lifted, whatever its `status` now reads."""
    if not any(step.value == CANCELLED for step in record.steps):
        return None
    incidental = _incidental_entries(record)
    deliberate = (
        step
        for step in filter(is_status_change, record.steps)
        if step.value not in _INCIDENTAL or dot_entry(step.at) not in incidental
    )
    last = max(deliberate, key=lambda step: sort_key(step, order), default=None)
    return last if last is not None and last.value == CANCELLED else None


def is_landed_despite_cancellation(store: Store, task_id: WorknodeId) -> bool:
    """Return whether a task's change was pushed although it, or an ancestor, was cancelled."""
    record = store.worknodes.get(task_id)
    if record is None or (result := record.task_state(store.order).result) is None:
        return False
    landed = record.cells.get((NS_PLAIN, LANDED, REGISTER))
    landing = to_json(landed.value) if isinstance(landed, RegisterCell) else None
    if not isinstance(landing, dict) or not landing.get("merged"):
        return False
    if standing_cancellation(record, store.order) is not None:
        return True
    ancestors = filter(None, map(store.worknodes.get, lineage(store, task_id)[1:]))
    steps = (standing_cancellation(ancestor, store.order) for ancestor in ancestors)
    return any(step is not None and step.hlc < result.hlc for step in steps)


def _incidental_entries(record: Worknode) -> set[int]:
    """Return the entries that release a claim on the task, deliver it or ask about it."""
    dots = [step.at for step in record.steps if step.code == OP_RELEASE]
    if isinstance(delivered := record.cells.get((NS_PLAIN, DELIVERED_ATTEMPTS, SET)), DotCell):
        dots += delivered.dots
    if isinstance(question := record.cells.get((NS_PLAIN, QUESTION, REGISTER)), RegisterCell):
        dots.append(question.dot)
    return set(map(dot_entry, dots))
