"""
Goals as stored in the tree: tasks that an agent breaks down into subtasks, instead of doing them.

A breakdown is a delivery that lists paused subtasks and has no commit. The decision on it is
in the PLAN namespace, so a member that may only work cannot approve one.

A judged goal has a marker (`mesh.worknode.lifecycle.markers`).
"""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN, NS_PLAN
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import Json, id_bytes

#: The field that makes a task a goal, and the register of the latest decision on its breakdown.
BREAKDOWN: Final = "breakdown"
DECISION: Final = "_breakdown"
#: A plain register: the decision under which the goal was last completed.
COMPLETED_BY: Final = "_completed_breakdown"
#: Whether goals are judged: a PLAN register of any item, or a plain one from `create --judge`.
JUDGE: Final = "_judge"
#: The latest verdict on a goal: a judge's in the plain namespace, and a person's in that of PLAN.
JUDGEMENT: Final = "_judgement"


def is_goal(record: Worknode) -> bool:
    return record.value(NS_PLAIN, BREAKDOWN) is True


def subtasks_in(document: Json) -> tuple[WorknodeId, ...]:
    """Return the subtasks that a delivery or a decision lists; none for ordinary deliveries."""
    listed = document.get("subtasks") if isinstance(document, dict) else None
    return tuple(filter(None, map(id_bytes, map(str, listed)))) if isinstance(listed, list) else ()


def is_judged(store: Store, item: WorknodeId) -> bool:
    """Return whether the goals at and below *item* are judged. The nearest setting applies."""
    for above in lineage(store, item):
        for namespace in (NS_PLAN, NS_PLAIN):
            cell = store.register(above, namespace, JUDGE)
            if cell is not None and isinstance(cell.value, bool):
                return cell.value
    return False
