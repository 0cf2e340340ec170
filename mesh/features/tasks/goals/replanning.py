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
from mesh.features.agents.claim_views import writer_for
from mesh.features.policy.gates import gates_of
from mesh.features.tasks.goals.approvals import proposed_files
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.facts import Dropped
from mesh.worknode.lifecycle.gates import Gate
from mesh.worknode.lifecycle.goals import is_goal, is_judged
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.task_state import FAILED

_REPLANNED: Final = "_replanned"
_FAILED: Final = "It used its last attempt, and went back to the planner."
_WAITED: Final = "It waited for a subtask that used its last attempt."


def open_subtasks(node: Node, goal: WorknodeId) -> tuple[WorknodeId, ...]:
    children = node.replica.store.siblings(goal)
    return tuple(c for c in children if (row := node.tasks.row(c)) and row.is_task and row.is_open)


def was_replanned(replica: Replica, goal: WorknodeId) -> bool:
    return read_fields(replica, goal).register(NS_PLAIN, _REPLANNED) is True


def _doomed(node: Node, goal: WorknodeId) -> dict[WorknodeId, str]:
    """Return the subtasks to cancel, with the reasons; none if a person must decide on them."""
    replica = node.replica
    backlog = node.tasks
    store = node.replica.store
    backlog.refresh()
    subtasks = open_subtasks(node, goal)
    todo = [task for task in subtasks if (row := backlog.row(task)) and row.status == FAILED]
    if not todo or not is_judged(store, goal) or was_replanned(replica, goal):
        return {}
    doomed = dict.fromkeys(todo, _FAILED)
    while todo:
        task = todo.pop()
        # Leave the decision to a person if the task is not a planned subtask, since cancelling its
        # prerequisite would let it start; or if it is exclusive, since it may have had its effects.
        is_planned = task in subtasks and proposed_files(replica, task) is not None
        if not is_planned or store.worknodes[task].is_exclusive:
            return {}
        for other in backlog.links.needed_by(task):
            if other not in doomed and (row := backlog.row(other)) and row.is_open:
                doomed[other] = _WAITED
                todo.append(other)
    return doomed


def goes_to_planner(node: Node, task: WorknodeId) -> bool:
    """Return whether a failed task will be planned again, without a person."""
    store = node.replica.store
    goal = store.parent(task)
    record = store.worknodes.get(goal) if goal else None
    row = node.tasks.row(goal) if goal and record and is_goal(record) else None
    return goal is not None and row is not None and row.is_open and task in _doomed(node, goal)


def replanning_writes(context: Context, goal: WorknodeId) -> list[Write]:
    """Return the writes that hand a stalled goal back to its planner; else none."""
    node = context.node
    doomed = _doomed(node, goal)
    if not doomed or set(open_subtasks(node, goal)) - set(doomed):
        return []
    writes: list[Write] = [SetRegister(goal, NS_PLAIN, _REPLANNED, True)]
    for task, reason in doomed.items():
        writes += [
            SetRegister(task, NS_PLAIN, "close_reason", reason),
            *writer_for(context, task).dropped(),
        ]
    return writes


def replaced_gates(context: Context, goal: WorknodeId) -> list[Gate]:
    """
    Return the gates set directly on the subtasks that replanning has cancelled.

    The subtasks that replace them get copies of these gates.
    """
    replica = context.node.replica
    found = list[Gate]()
    for task in replica.store.siblings(goal) if was_replanned(replica, goal) else ():
        cancellation = history_of(replica.store, task).cancellation
        if cancellation is None or (isinstance(cancellation, Dropped) and cancellation.is_stray):
            continue
        # A replanning that 0.4.0 has stored has no `Dropped` fact, only a `close_reason`.
        reason = read_fields(replica, task).register(NS_PLAIN, "close_reason")
        if isinstance(cancellation, Dropped) or reason in (_FAILED, _WAITED):
            own = (gate for gate in gates_of(context, task) if gate.defined_on == task)
            found += [gate for gate in own if all(gate.rules != it.rules for it in found)]
    return found
