"""Recording the answer to a task's questions, which resumes the task without using an attempt."""

from __future__ import annotations

from contextlib import suppress

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.core.errors import Denied
from mesh.core.writes import SetRegister, Write
from mesh.features.agents.questions import dialogue_write
from mesh.features.memory.alerts import open_escalations
from mesh.features.memory.handlers import caller_name
from mesh.operations.context import Context
from mesh.worknode.delivery import QUESTION
from mesh.worknode.lifecycle.writer import status_write
from mesh.worknode.reading import read_fields
from mesh.worknode.stage import Stage
from mesh.worknode.store import STATUS


def is_waiting(context: Context, task: WorknodeId) -> bool:
    return context.node.tasks.stage(task, context.node.now().wall_ms) is Stage.NEEDS_ANSWER


async def record_answer(context: Context, task: WorknodeId, text: str, *more: Write) -> None:
    """Write the answer together with *more*, and end the alerts that announced the questions."""
    writes: list[Write] = [
        dialogue_write(task, "answer", text, author=caller_name(context)),
        SetRegister(task, NS_PLAIN, QUESTION, None),
        *more,
    ]
    if is_waiting(context, task):
        writes.append(status_write(task, "pending"))
    await context.submit(writes)
    ended = [
        SetRegister(alert, *STATUS, "over")
        for alert in await open_escalations(context, task)
        if read_fields(context.node.replica, alert).register(NS_PLAIN, QUESTION)
    ]
    if ended:
        with suppress(Denied):  # The escalation then ends with the task.
            await context.submit(ended)
