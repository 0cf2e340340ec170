"""What the agent of a subtask is told about the breakdown that made it."""

from __future__ import annotations

from itertools import islice
from typing import Final

from capability.ids import WorknodeId
from mesh.features.tasks.steering.trust import Trust
from mesh.features.tree.work_log import LogEntry, work_log
from mesh.operations.context import Context
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.goals import is_goal
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, ancestors_of, reference
from mesh.worknode.state.record import CLAIMABLE

#: Guesses: the siblings that a prompt lists, and the children among which they are sought.
SIBLINGS_MAX: Final = 20
_CHILDREN_MAX: Final = 200
_APPROVAL: Final = "Approved the breakdown."


class Sibling(WorknodeRef):
    """Another subtask of the same goal."""

    stage: Stage | None


class GoalContext(WorknodeRef):
    """
    The nearest goal above a task.

    Attributes:
        rationale: The planner's final message, without its subtasks.
        remarks: What people have said on the goal, and the questions that they answered.
    """

    rationale: str | None
    remarks: list[LogEntry]
    siblings: list[Sibling]


async def goal_context(
    context: Context, task: WorknodeId, trust: tuple[str, ...]
) -> GoalContext | None:
    """Describe the goal above *task*, if any. With *trust*, untrusted text is left out."""
    store = context.node.replica.store
    above = filter(context.can_see, ancestors_of(store, task))
    goal = next((g for g in above if (one := store.worknodes.get(g)) and is_goal(one)), None)
    if goal is None:
        return None
    entries = await work_log(context, goal, Trust.signers(context, trust))
    node = context.node
    accepts = Trust.filter(context, trust)
    store, now_ms = node.replica.store, node.now().wall_ms
    entries = entries if accepts(goal) else []
    siblings = (
        Sibling(**reference(node.replica, other), stage=stage)
        for other in store.siblings(goal)[-_CHILDREN_MAX:]
        if other != task and kind_of(store, other) in CLAIMABLE and not checked_task(store, other)
        if (stage := node.tasks.stage(other, now_ms)) is not Stage.CANCELLED
        and context.can_see(other)
        and accepts(other)
    )
    return {
        **reference(node.replica, goal),
        "rationale": next((e["text"] for e in reversed(entries) if e["kind"] == "summary"), None),
        "remarks": [
            entry
            for entry in entries
            if entry["kind"] == "question" or not (entry["is_agent"] or entry["text"] == _APPROVAL)
        ],
        "siblings": list(islice(siblings, SIBLINGS_MAX)),
    }
