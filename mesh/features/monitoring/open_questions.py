"""The alerts for open questions. Every node finds them, so the asker needs no channel."""

from __future__ import annotations

from typing import Final, NamedTuple

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.core.report_texts import with_tenant
from mesh.features.agents.questions import answer_hint, open_threads
from mesh.features.memory.handlers import title_from
from mesh.features.monitoring.alerts import Problem
from mesh.features.tasks.goals import file_requests
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.worknode.items.descent import LIMIT_QUESTION
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import short_id
from mesh.worknode.swarms.tenants import task_reference
from mesh.worknode.syntax.text import iso

#: Part of the digest by which the nodes choose one sender, so every release must use this word.
TOPIC: Final = "questions"
#: An older question raises no alert, or a node that joins would send the whole queue of approvals.
_AGE_MS_MAX: Final = 86_400_000


class _Reading(NamedTuple):
    """A task's open questions with the times at which they were asked, as of a *change*."""

    change: object
    asked: list[tuple[str, Problem]]


@define
class _Readings:
    """Thousands of tasks may wait for an approval, so each is read once for each change."""

    by_task: dict[WorknodeId, _Reading] = field(factory=dict)


def heading_and_remedy(context: Context, task: WorknodeId, text: str) -> tuple[str, str]:
    """Return what people are told of a question."""
    replica = context.node.replica
    short = short_id(replica, task)
    remedy = answer_hint(replica, task, text)
    if file_requests.requested(context, task):
        remedy = f"mesh review {short} --approve, or --reject TEXT"
    return title_from(f"Question on {with_tenant(task_reference(replica, task))}: {text}"), remedy


async def open_questions(node: Node, _: str) -> list[Problem]:
    """Return a problem for each recent question that waits for a person."""
    slices = TimeSlices(node)
    await refresh_backlog(node, slices)
    readings = node.services.get(_Readings)
    waiting = node.tasks.parked(Stage.NEEDS_ANSWER)
    known = {task: readings.by_task[task] for task in waiting if task in readings.by_task}
    readings.by_task = known
    for task in waiting:
        record = node.replica.store.worknodes.get(task)
        if record is not None and (task not in known or known[task].change != record.updated):
            known[task] = _Reading(record.updated, _asked(Context(node, is_running=True), task))
            await slices.next()
    earliest = iso(node.now().wall_ms - _AGE_MS_MAX)
    return [problem for it in known.values() for at, problem in it.asked if at >= earliest]


def _asked(context: Context, task: WorknodeId) -> list[tuple[str, Problem]]:
    if file_requests.is_routine(context, task):
        return []
    asked = []
    for thread in open_threads(context.node.replica, task):
        question = thread.question
        heading, remedy = heading_and_remedy(context, task, question["text"])
        subject = f"{task.hex()} {question['id']}"
        if question["text"].startswith(LIMIT_QUESTION):
            # Thousands of a head's descendants may ask it. The text names the head and the remedy.
            subject = heading = question["text"]
        problem = Problem(subject, heading, remedy, has_notice=True, topic=TOPIC)
        asked.append((question["at"], problem))
    return asked
