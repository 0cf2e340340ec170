"""Recording the answer to a task's questions, which resumes the task without using an attempt."""

from __future__ import annotations

from contextlib import suppress

from capability.ids import WorknodeId
from mesh.core.errors import Denied
from mesh.core.writes import SetRegister, Write
from mesh.features.agents.claim_views import writer_for
from mesh.features.agents.questions import answer_write, is_question_alert
from mesh.features.memory.alerts import open_escalations
from mesh.features.memory.handlers import caller_name
from mesh.operations.context import Context
from mesh.worknode import stops
from mesh.worknode.stage import Stage
from mesh.worknode.store import STATUS


def is_waiting(context: Context, task: WorknodeId) -> bool:
    return context.node.tasks.stage(task, context.node.now().wall_ms) is Stage.NEEDS_ANSWER


async def record_answer(
    context: Context, task: WorknodeId, text: str, *more: Write, requeues: bool = True
) -> None:
    """Write the answer together with *more*, and end the alerts that announced the questions."""
    writes: list[Write] = [
        answer_write(context.node.replica, task, text, author=caller_name(context)),
        *stops.lift(writer_for(context, task), stops.Asked),
        *more,
    ]
    if requeues and is_waiting(context, task):
        writes += writer_for(context, task).queued()
    await context.submit(writes)
    ended = [
        SetRegister(alert, *STATUS, "over")
        for alert in await open_escalations(context, task)
        if is_question_alert(context.node.replica, alert)
    ]
    if ended:
        with suppress(Denied):  # The escalation then ends with the task.
            await context.submit(ended)
