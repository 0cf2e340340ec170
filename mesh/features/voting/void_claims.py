"""
Exclusive tasks that the voters hold for a claim that a revocation has voided.

The log shows no such claim, so the task looks ready, and no end of the claim can arrive. Its run
may have had effects. So the node that the voters turn away asks a person, as after an interrupted
run, and records the holder. With that record the voters grant the task again after the answer.
"""

from __future__ import annotations

from contextlib import suppress

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from mesh.core.errors import Conflict, Denied, Precondition
from mesh.core.workers import UNKNOWN_OUTCOME
from mesh.core.writes import SetRegister, Write
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.replica.rights import is_revoked_from
from mesh.worknode.syntax.text import id_text
from mesh.worknode.system.voters import VOID_HOLDER, void_holder


async def ask_if_void(context: Context, task: WorknodeId, holder: NodeKey) -> None:
    """Ask a person about a task that the voters hold for *holder*, if that claim is void."""
    node = context.node
    async with node.one_entry():
        if not _is_unreported(context, task, holder):
            return
        question = {"node": id_text(task), "text": UNKNOWN_OUTCOME, "session": context.session}
        # A member that may only claim cannot ask, so the next node that is turned away does.
        with suppress(Denied, Conflict, Precondition):
            await perform(context, OPERATIONS["ask"], question)
            await context.submit([SetRegister(task, NS_PLAIN, VOID_HOLDER, holder)])


def _is_unreported(context: Context, task: WorknodeId, holder: NodeKey) -> bool:
    replica = context.node.replica
    if replica.store.task_state(task).holder is not None:
        return False
    return void_holder(replica.store, task) != holder and is_revoked_from(replica, holder, task)


def clearing_writes(context: Context, task: WorknodeId) -> list[Write]:
    """Return the writes with which a new claim drops the record of a void one."""
    is_recorded = void_holder(context.node.replica.store, task) is not None
    return [SetRegister(task, NS_PLAIN, VOID_HOLDER, None)] if is_recorded else []
