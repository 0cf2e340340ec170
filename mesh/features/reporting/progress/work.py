"""How far the user's tasks are: done, finished but waiting for a person, or unfinished."""

from __future__ import annotations

from typing import Final, TypedDict

from capability.ids import WorknodeId
from mesh.features.index.service import current_index
from mesh.features.landing.pull_requests import PullRequestView, pull_request_of
from mesh.features.query.work_totals import Contribution, WorkTotals, percent
from mesh.features.reporting.waiting.survey import Survey
from mesh.features.tasks.finishing.review import subject_of
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, reference

#: Finished tasks that are listed as waiting; all are counted.
LISTED_MAX: Final = 200


class AwaitingTask(WorknodeRef):
    """A delivery that needs a person itself, or else is `behind` a task that does."""

    behind: WorknodeRef | None
    pull_request: PullRequestView | None


class Work(TypedDict):
    """
    The tasks without the checks of gates.

    `tasks` is the sum of `done`, `awaiting_person`, `unfinished` and `cancelled`, which are all as
    of now. `percent` is the share of `done` in those not cancelled. `finished` and `by` cover the
    tasks that became done in the period.
    """

    tasks: int
    done: int
    awaiting_person: int
    unfinished: int
    cancelled: int
    percent: int | None
    by_stage: dict[str, int]
    finished: int
    #: How many of `finished` belong to batches.
    finished_in_batches: int
    by: list[Contribution]
    awaiting: list[AwaitingTask]


async def work(context: Context, totals: WorkTotals, survey: Survey) -> Work:
    replica = context.node.replica
    stages = totals.stages
    slices = query_slices(context.node)
    waiting = []
    for task in filter(survey.is_stuck, survey.tasks):
        waiting += [task] if _is_finished(context, task) else []
        await slices.next()
    listed: list[AwaitingTask] = [
        {
            **reference(replica, task),
            "behind": reference(replica, survey.behind[task]) if task in survey.behind else None,
            "pull_request": pull_request_of(replica, task),
        }
        for task in waiting[:LISTED_MAX]
    ]
    by = totals.contributions(context, await current_index(context.node))
    wanted = stages.total() - stages[Stage.CANCELLED]
    # The stages were counted a moment earlier, and the parts must still add up.
    awaiting = min(len(waiting), wanted - stages[Stage.DONE])
    return {
        "tasks": stages.total(),
        "done": stages[Stage.DONE],
        "awaiting_person": awaiting,
        "unfinished": wanted - stages[Stage.DONE] - awaiting,
        "cancelled": stages[Stage.CANCELLED],
        "percent": percent(stages[Stage.DONE], wanted),
        "by_stage": {stage: stages[stage] for stage in Stage if stages[stage]},
        "finished": sum(row["finished"] for row in by),
        "finished_in_batches": totals.finished_in_batches,
        "by": by,
        "awaiting": listed,
    }


def _is_finished(context: Context, task: WorknodeId) -> bool:
    """Whether a task's work is delivered. A proposed breakdown is in review too, but is no work."""
    node = context.node
    stage = node.tasks.stage(task, node.now().wall_ms)
    is_reviewed = stage is Stage.REVIEW and subject_of(context, task) == "delivery"
    return (is_reviewed or stage is Stage.LANDING) and not checked_task(node.replica.store, task)
