"""A task's steps and the children of its maps, as `mesh show` and its page list them."""

from __future__ import annotations

from typing import Final, TypedDict

from capability.ids import WorknodeId
from crdt.hlc import milliseconds
from mesh.features.agents.usage import Usage, counted_runs, total_usage
from mesh.operations.context import Context
from mesh.worknode.made_tasks import mapped_tasks
from mesh.worknode.stage import Stage
from mesh.worknode.steps import Step, has_steps, latest_line, longest_line
from mesh.worknode.text import iso

#: The latest steps that are listed, and the characters of each result.
LISTED_MAX: Final = 200
_PREVIEW_CHARACTERS_MAX: Final = 200
#: A task in one of these stages will start afresh if it runs again.
_WORK_IS_OVER: Final = frozenset({Stage.DONE, Stage.REVIEW, Stage.LANDING, Stage.CANCELLED})


class StepView(TypedDict):
    """A stored step; `result_preview` is the start of its JSON."""

    name: str
    attempt: int
    at: str
    seconds: float
    result_preview: str


class Mapped(TypedDict):
    """How many tasks `task.map` has created for a task, and what they have used."""

    tasks: int
    done: int
    usage: Usage


class StepDetails(TypedDict, total=False):
    """Present for a task that has them. `step_count` also counts the steps that are not listed."""

    steps: list[StepView]
    step_count: int
    mapped: Mapped


def step_details(context: Context, task: WorknodeId) -> StepDetails:
    node, replica, now_ms = context.node, context.node.replica, context.node.now().wall_ms
    details: StepDetails = {}
    if has_steps(replica.store, task):
        is_over = node.tasks.stage(task, now_ms) in _WORK_IS_OVER
        steps = (latest_line if is_over else longest_line)(replica, task).steps
        details = {"steps": list(map(_view, steps[-LISTED_MAX:])), "step_count": len(steps)}
    mapped = mapped_tasks(replica.store.worknodes[task])
    if children := [it for it in mapped if replica.store.exists(it) and context.can_see(it)]:
        details["mapped"] = {
            "tasks": len(children),
            "done": sum(node.tasks.stage(child, now_ms) is Stage.DONE for child in children),
            "usage": total_usage(run for it in children for run in counted_runs(replica, it)),
        }
    return details


def _view(step: Step) -> StepView:
    is_cut = len(step.text) > _PREVIEW_CHARACTERS_MAX
    return {
        "name": step.name,
        "attempt": step.attempt,
        "at": iso(milliseconds(step.hlc)),
        "seconds": step.duration_ms / 1_000,
        "result_preview": step.text[:_PREVIEW_CHARACTERS_MAX] + "…" * is_cut,
    }
