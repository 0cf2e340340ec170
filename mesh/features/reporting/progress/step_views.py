"""A task's steps, unread messages and mapped tasks, as `mesh show` and its page list them."""

from __future__ import annotations

import json
from typing import Final, TypedDict

from capability.ids import WorknodeId
from crdt.hlc import milliseconds
from mesh.core import step_keys
from mesh.features.agents.usage import Usage, counted_runs, total_usage
from mesh.features.reporting.finished.discarded_runs import DiscardedStep, discarded_steps
from mesh.features.reporting.finished.unread_messages import unread
from mesh.features.tasks.steering.step_questions import confirmation_steps
from mesh.operations.context import Context
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.resumption.made_tasks import mapped_tasks
from mesh.worknode.resumption.steps import Line, Step, continued_line, final_line, has_steps
from mesh.worknode.syntax.text import iso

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


class StepErrorView(TypedDict):
    """A step's stored error, which later runs get again; `error` is its class and message."""

    name: str
    attempt: int
    at: str
    error: str


class UnreadView(TypedDict):
    """A message that no `receive` has taken; `value_preview` is the start of its JSON."""

    at: str
    value_preview: str


class Mapped(TypedDict):
    """How many tasks `task.map` has created for a task, and what they have used."""

    tasks: int
    done: int
    usage: Usage


class StepDetails(TypedDict, total=False):
    """Present for a task that has them. `step_count` also counts the steps that are not listed."""

    steps: list[StepView]
    step_count: int
    step_errors: list[StepErrorView]
    discarded_steps: list[DiscardedStep]
    unread_messages: list[UnreadView]
    unread_count: int
    mapped: Mapped


def step_details(context: Context, task: WorknodeId) -> StepDetails:
    node = context.node
    replica = context.node.replica
    now_ms = context.node.now().wall_ms
    details: StepDetails = {}
    is_over = node.tasks.stage(task, now_ms) in _WORK_IS_OVER
    if has_steps(replica.store, task):
        confirmations = confirmation_steps(replica, task)
        line = (final_line if is_over else continued_line)(replica, task, confirmations)
        steps = [step for step in line.steps if not step_keys.is_note(step.key)]
        if steps:
            details = {"steps": list(map(_view, steps[-LISTED_MAX:])), "step_count": len(steps)}
        if errors := _kept_errors(line):
            details["step_errors"] = errors[-LISTED_MAX:]
        if discarded := discarded_steps(context, task):
            details["discarded_steps"] = discarded
    if messages := unread(replica, task, is_over=is_over):
        details["unread_count"] = len(messages)
        details["unread_messages"] = [
            {"at": iso(milliseconds(it.hlc)), "value_preview": _preview(it.text)}
            for it in messages[:LISTED_MAX]
        ]
    mapped = mapped_tasks(replica.store.worknodes[task])
    if children := [it for it in mapped if replica.store.exists(it) and context.can_see(it)]:
        details["mapped"] = {
            "tasks": len(children),
            "done": sum(node.tasks.stage(child, now_ms) is Stage.DONE for child in children),
            "usage": total_usage(run for it in children for run in counted_runs(replica, it)),
        }
    return details


def _kept_errors(line: Line) -> list[StepErrorView]:
    recovered = line.recovered()
    last_notes = {step.key: step for step in line.steps if step_keys.is_error(step.key)}
    errors: list[StepErrorView] = []
    for key, note in last_notes.items():
        match json.loads(note.text):
            case {"is_kept": True, "text": str(text)} if (
                step_keys.step_key_of(key) not in recovered
            ):
                at = iso(milliseconds(note.hlc))
                errors.append({"name": note.name, "attempt": note.attempt, "at": at, "error": text})
    return errors


def _preview(text: str) -> str:
    return text[:_PREVIEW_CHARACTERS_MAX] + ("…" if len(text) > _PREVIEW_CHARACTERS_MAX else "")


def _view(step: Step) -> StepView:
    return {
        "name": step.name,
        "attempt": step.attempt,
        "at": iso(milliseconds(step.hlc)),
        "seconds": step.duration_ms / 1_000,
        "result_preview": _preview(step.text),
    }
