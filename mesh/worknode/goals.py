"""
Goals as stored in the tree: tasks that an agent breaks down into subtasks, instead of doing them.

A breakdown is a delivery that lists paused subtasks and has no commit. The decision on it is a
register in the PLAN namespace, so a member that may only work cannot approve one.

A judged goal has a marker (`mesh.worknode.markers`).
"""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_PLAN
from crdt.cells import REGISTER, RegisterCell
from crdt.classes import frozen
from mesh.core.writes import SetRegister, Write
from mesh.worknode.gates import lineage
from mesh.worknode.record import Worknode
from mesh.worknode.store import Store
from mesh.worknode.text import Json, id_bytes, to_json

#: The field that makes a task a goal, and the register of the latest decision on its breakdown.
BREAKDOWN: Final = "breakdown"
DECISION: Final = "_breakdown"
#: A plain register: the decision under which the goal was last completed.
COMPLETED_BY: Final = "_completed_breakdown"
#: Whether goals are judged: a PLAN register of any item, or a plain one from `create --judge`.
JUDGE: Final = "_judge"
#: The latest verdict on a goal: a judge's in the plain namespace, and a person's in that of PLAN.
JUDGEMENT: Final = "_judgement"


@frozen
class Decision:
    """The approval of a breakdown, or its rejection with a text. `hlc` identifies it."""

    subtasks: tuple[WorknodeId, ...]
    by: str
    rejection: str | None
    hlc: int


def is_goal(record: Worknode) -> bool:
    cell = record.cells.get((NS_PLAIN, BREAKDOWN, REGISTER))
    return isinstance(cell, RegisterCell) and cell.value is True


def subtasks_in(document: Json) -> tuple[WorknodeId, ...]:
    """Return the subtasks that a delivery or a decision lists; none for ordinary deliveries."""
    listed = document.get("subtasks") if isinstance(document, dict) else None
    return tuple(filter(None, map(id_bytes, map(str, listed)))) if isinstance(listed, list) else ()


def decision_on(record: Worknode) -> Decision | None:
    cell = record.cells.get((NS_PLAN, DECISION, REGISTER))
    if not isinstance(cell, RegisterCell) or not isinstance(stored := to_json(cell.value), dict):
        return None
    text = stored.get("rejection")
    rejection = None if text is None else str(text)
    return Decision(subtasks_in(stored), str(stored.get("by")), rejection, cell.hlc)


def is_done_by_subtasks(record: Worknode, *, has_result: bool) -> bool:
    """Return whether a completed task is a goal without work of its own, so no gate applies."""
    if has_result or not is_goal(record):
        return False
    decision = decision_on(record)
    has_verdict = any((ns, JUDGEMENT, REGISTER) in record.cells for ns in (NS_PLAIN, NS_PLAN))
    return decision is not None and (decision.rejection is None or has_verdict)


def completed_write(store: Store, goal: WorknodeId) -> Write:
    """Return the write after which the present subtasks no longer complete *goal*."""
    decision = decision_on(store.worknodes[goal])
    return SetRegister(goal, NS_PLAIN, COMPLETED_BY, decision.hlc if decision else None)


def is_met_in(record: Worknode, attempt: int) -> bool:
    """Return whether the judge of this attempt found the goal met."""
    cell = record.cells.get((NS_PLAIN, JUDGEMENT, REGISTER))
    stored = to_json(cell.value) if isinstance(cell, RegisterCell) else None
    return isinstance(stored, dict) and stored.get("attempt") == attempt


def is_judged(store: Store, item: WorknodeId) -> bool:
    """Return whether the goals at and below *item* are judged. The nearest setting applies."""
    for above in lineage(store, item):
        for namespace in (NS_PLAN, NS_PLAIN):
            cell = store.cell(above, (namespace, JUDGE, REGISTER))
            if isinstance(cell, RegisterCell) and isinstance(cell.value, bool):
                return cell.value
    return False
