"""Recording the answer to a task's questions, which resumes the task without using an attempt."""

from __future__ import annotations

from contextlib import suppress

from capability.ids import WorknodeId
from mesh.core.errors import Denied
from mesh.core.writes import SetRegister, Write
from mesh.features.agents.claim_views import writer_for
from mesh.features.agents.questions import (
    Thread,
    answer_write,
    is_question_alert,
    open_threads,
    withdrawal_write,
)
from mesh.features.memory.alerts import open_escalations
from mesh.features.memory.handlers import caller_name
from mesh.operations.context import Context
from mesh.worknode.decisions import stops
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.state.record import CLOSED
from mesh.worknode.state.store import STATUS


def is_waiting(context: Context, task: WorknodeId) -> bool:
    return context.node.tasks.stage(task, context.node.now().wall_ms) is Stage.NEEDS_ANSWER


async def record_answer(
    context: Context,
    task: WorknodeId,
    text: str | None,
    *more: Write,
    requeues: bool = True,
    only: Thread | None = None,
    on_behalf_of: str = "",
) -> None:
    """
    Write the answer to the open questions, or *only* to one, together with *more*.

    A *text* of None closes them unanswered. Once none is left, the task goes on, and the alerts
    that announced them end.
    """
    threads = open_threads(context.node.replica, task)
    writer = writer_for(context, task)
    answered = [thread.key for thread in threads if only is None or thread.key == only.key]
    left = _texts_left(context, task, answered)
    writes: list[Write] = [
        answer_write(task, answered, text, author=caller_name(context), on_behalf_of=on_behalf_of),
        *stops.lift_questions(writer, besides=left),
        *more,
    ]
    if requeues and not left and is_waiting(context, task):
        writes += writer.queued()
    await context.submit(writes)
    if not left:
        await _end_alerts(context, task)


async def record_withdrawal(context: Context, task: WorknodeId, withdrawn: list[Thread]) -> None:
    """Close step questions without an outcome. The caller decides whether the task goes on."""
    keys = [thread.key for thread in withdrawn]
    left = _texts_left(context, task, keys)
    await context.submit(
        [
            withdrawal_write(task, keys, author=caller_name(context)),
            *stops.lift_questions(writer_for(context, task), besides=left),
        ]
    )
    if not left:
        await _end_alerts(context, task)


def _texts_left(context: Context, task: WorknodeId, closed: list[str]) -> set[str]:
    """Return the questions that still stop a task once those with the keys *closed* are closed."""
    threads = open_threads(context.node.replica, task)
    asked = {stop.text for stop in context.node.tasks.stops(task) if isinstance(stop, stops.Asked)}
    return asked & {thread.question["text"] for thread in threads if thread.key not in closed}


async def resume(context: Context, task: WorknodeId) -> None:
    """Let a task go on whose questions have all been answered, unless it is done or cancelled."""
    writer = writer_for(context, task)
    if context.node.replica.store.task_state(task).status not in CLOSED:
        await context.submit([*stops.lift(writer, stops.Asked), *writer.queued()])
    await _end_alerts(context, task)


async def _end_alerts(context: Context, task: WorknodeId) -> None:
    ended = [
        SetRegister(alert, *STATUS, "over")
        for alert in await open_escalations(context, task)
        if is_question_alert(context.node.replica, alert)
    ]
    if ended:
        with suppress(Denied):  # The escalation then ends with the task.
            await context.submit(ended)
