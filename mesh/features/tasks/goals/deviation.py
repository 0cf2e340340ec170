"""
How far a goal has moved from its approved plan, in subtasks and in files. It is derived on read.

The plan is all the breakdowns that run, with the files and follow-ups that a person has approved.
Each breakdown's approval accepts the goal as it then is, so only later changes count. A goal below
another has a plan of its own.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAN
from crdt.classes import frozen
from mesh.features.policy.file_scopes import is_within
from mesh.features.policy.plans import plan_at
from mesh.features.tasks.goals import follow_ups
from mesh.features.tasks.goals.approvals import proposed_files
from mesh.features.tasks.goals.rival_plans import running_plans
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.decisions import stops
from mesh.worknode.decisions.follow_ups import folder_below
from mesh.worknode.decisions.oversight import tasks_below
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import CANCELLED, COMPLETED

#: From this deviation on, a person is told. It is the figure of the template `late`.
ALERT_PERCENT: Final = 15


@frozen
class Deviation:
    """
    The changes since a goal's last approval, each with its timestamp.

    Attributes:
        planned: The approved subtasks.
        planned_files: How many patterns they list, or how many files they have changed within
            those, if that is more.
        added: The tasks that no breakdown has listed.
        dropped: The approved subtasks that were cancelled, archived or moved away.
        files: The files outside the plan that a task may now change, or has delivered.
    """

    planned: tuple[WorknodeId, ...]
    planned_files: int
    added: dict[WorknodeId, int]
    dropped: dict[WorknodeId, int]
    files: dict[str, int]

    @property
    def subtasks_percent(self) -> int:
        return 100 * (len(self.added) + len(self.dropped)) // max(1, len(self.planned))

    @property
    def files_percent(self) -> int:
        return 100 * len(self.files) // max(1, self.planned_files)

    @property
    def is_alarming(self) -> bool:
        return max(self.subtasks_percent, self.files_percent) >= ALERT_PERCENT

    @property
    def latest_hlc(self) -> int:
        return max((*self.added.values(), *self.dropped.values(), *self.files.values()), default=0)

    def __str__(self) -> str:
        return (
            f"{self.subtasks_percent} % in subtasks ({len(self.planned)} planned, "
            f"{len(self.added)} added, {len(self.dropped)} dropped) and {self.files_percent} % in "
            f"files ({self.planned_files} planned, {len(self.files)} added)"
        )


def deviation_of(context: Context, goal: WorknodeId) -> Deviation | None:
    """Return None for a goal without an approved breakdown. Cost: O(its tasks and their files)."""
    replica = context.node.replica
    store = replica.store
    if not (plans := running_plans(store, goal)):
        return None
    approved_hlc = plans[-1].hlc
    listed = dict.fromkeys(task for plan in plans for task in plan.subtasks if store.exists(task))
    gone = {task: hlc for task in listed if (hlc := _dropped_hlc(store, goal, task))}
    dropped = {task: hlc for task, hlc in gone.items() if hlc > approved_hlc}
    planned = tuple(task for task in listed if task in dropped or task not in gone)
    added = {
        task: hlc
        for task in tasks_below(store, goal, in_subgoals=False)
        if (hlc := _arrived_hlc(store, task)) > approved_hlc and _is_unplanned(context, task)
    }
    approved = {task: _approved_files(replica, task, approved_hlc) for task in planned}
    patterns = {pattern for files in approved.values() for pattern in files}
    # A subtask that was approved without a list may change any file.
    limited = [task for task in planned if approved[task]]
    touched = dict(it for task in (*limited, *added) for it in _touched_files(replica, task))
    inside = {name for name in touched if name in patterns or is_within(name, patterns)}
    outside = {
        name: hlc
        for name, hlc in touched.items()
        if patterns and name not in inside and hlc > approved_hlc
    }
    planned_files = max(len(patterns), len(inside - patterns))
    return Deviation(planned, planned_files, added, dropped, outside)


def _moved_hlc(store: Store, task: WorknodeId) -> int:
    return max((move.key[0] for move in store.worknodes[task].moves.values()), default=0)


def _arrived_hlc(store: Store, task: WorknodeId) -> int:
    creation = store.creation(task)
    return max(creation[1].hlc if creation else 0, _moved_hlc(store, task))


def _dropped_hlc(store: Store, goal: WorknodeId, task: WorknodeId) -> int:
    """Return when a subtask was given up; 0 if it was not, or was archived when done."""
    if (cancellation := history_of(store, task).cancellation) is not None:
        return cancellation.hlc
    is_away = goal not in store.ancestors(task) and store.task_state(task).status != COMPLETED
    return _moved_hlc(store, task) if is_away else 0


def _is_unplanned(context: Context, task: WorknodeId) -> bool:
    """Whether a task is to run, although neither a breakdown nor a person has approved it."""
    replica = context.node.replica
    row = context.node.tasks.row(task)
    if row is None or row.parent is None or row.status == CANCELLED or row.part is not None:
        return False
    home = replica.store.parent(row.parent)
    if home is not None and row.parent == folder_below(home):
        return not (stops.FollowUp() in row.stops or follow_ups.needs_person(replica, task))
    return proposed_files(replica, task) is None


def _approved_files(replica: Replica, task: WorknodeId, approved_hlc: int) -> list[str]:
    """Return the patterns of a subtask that its breakdown or a person has approved."""
    plan = plan_at(replica, task)
    if plan is not None and read_fields(replica, plan.id).stamp(NS_PLAN, "rules") <= approved_hlc:
        return [name for scope in plan.phases for name in scope.files]
    return proposed_files(replica, task) or []


def _touched_files(replica: Replica, task: WorknodeId) -> Iterator[tuple[str, int]]:
    """Yield the files that a task has delivered, and then those of its plan, with timestamps."""
    if (delivery := history_of(replica.store, task).latest) is not None:
        files = delivery.document.get("files")
        if isinstance(files, list):
            yield from ((str(name), delivery.hlc) for name in files)
    if (plan := plan_at(replica, task)) is not None:
        hlc = read_fields(replica, plan.id).stamp(NS_PLAN, "rules")
        yield from ((name, hlc) for scope in plan.phases for name in scope.files)
