"""
Goals as stored in the tree: tasks that an agent breaks down into subtasks, instead of doing them.

A breakdown is a delivery that lists paused subtasks and has no commit. The decision on it is a
register in the PLAN namespace, so a member that may only work cannot approve one.
"""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_PLAN
from crdt.cells import REGISTER, RegisterCell
from crdt.classes import frozen
from mesh.worknode.record import Worknode
from mesh.worknode.text import Json, id_bytes, to_json

#: The field that makes a task a goal, and the register of the latest decision on its breakdown.
BREAKDOWN: Final = "breakdown"
DECISION: Final = "_breakdown"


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
    decision = decision_on(record) if is_goal(record) and not has_result else None
    return decision is not None and decision.rejection is None
