"""
A second plan for a judged goal whose subtask has used its last attempt, before a person is asked.

When nothing else of the goal can advance, the failed subtasks and those that wait for them are
cancelled. The judge then sees their failures, and proposes others. That happens once for each goal.
"""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.core.writes import SetRegister, Write
from mesh.features.tasks.approvals import proposed_files
from mesh.node.node import Node
from mesh.replica.replica import Replica
from mesh.worknode.goals import is_goal, is_judged
from mesh.worknode.reading import read_fields
from mesh.worknode.store import STATUS
from mesh.worknode.task_state import FAILED

_REPLANNED: Final = "_replanned"


def open_subtasks(node: Node, goal: WorknodeId) -> tuple[WorknodeId, ...]:
    children = node.replica.store.siblings(goal)
    return tuple(c for c in children if (row := node.tasks.row(c)) and row.is_task and row.is_open)


def was_replanned(replica: Replica, goal: WorknodeId) -> bool:
    return read_fields(replica, goal).register(NS_PLAIN, _REPLANNED) is True


def _doomed(node: Node, goal: WorknodeId) -> dict[WorknodeId, str]:
    """Return the subtasks to cancel, with the reasons; none if a person must decide on them."""
    replica, backlog, store = node.replica, node.tasks, node.replica.store
    backlog.refresh()
    subtasks = open_subtasks(node, goal)
    todo = [task for task in subtasks if (row := backlog.row(task)) and row.status == FAILED]
    if not todo or not is_judged(store, goal) or was_replanned(replica, goal):
        return {}
    doomed = dict.fromkeys(todo, "It used its last attempt, and went back to the planner.")
    while todo:
        task = todo.pop()
        # Cancelling frees a task's dependants, and an exclusive task may have had its effects.
        is_planned = task in subtasks and proposed_files(replica, task) is not None
        if not is_planned or store.worknodes[task].is_exclusive:
            return {}
        for other in backlog.needed_by(task):
            if other not in doomed and (row := backlog.row(other)) and row.is_open:
                doomed[other] = "It waited for a subtask that used its last attempt."
                todo.append(other)
    return doomed


def goes_to_planner(node: Node, task: WorknodeId) -> bool:
    """Return whether a failed task will be planned again, without a person."""
    store = node.replica.store
    goal = store.parent(task)
    record = store.worknodes.get(goal) if goal else None
    row = node.tasks.row(goal) if goal and record and is_goal(record) else None
    return goal is not None and row is not None and row.is_open and task in _doomed(node, goal)


def replanning_writes(node: Node, goal: WorknodeId) -> list[Write]:
    """Return the writes that hand a stalled goal back to its planner; else none."""
    doomed = _doomed(node, goal)
    if not doomed or set(open_subtasks(node, goal)) - set(doomed):
        return []
    writes: list[Write] = [SetRegister(goal, NS_PLAIN, _REPLANNED, True)]
    for task, reason in doomed.items():
        writes += [
            SetRegister(task, NS_PLAIN, "close_reason", reason),
            SetRegister(task, *STATUS, "cancelled"),
        ]
    return writes
