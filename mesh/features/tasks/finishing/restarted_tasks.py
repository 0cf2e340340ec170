"""
What the reconciler writes for a restarted task: its address and its part follow each other.

Stages and offers are derived, and do not wait for these writes. Triggers and `mesh wait` read the
address's `status`, and a worker learns of a cancellation from the part's `status`.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from capability.ids import WorknodeId
from mesh.core.errors import Conflict, Denied, Precondition
from mesh.core.writes import Write
from mesh.features.agents.claim_views import writer_for
from mesh.features.agents.questions import open_threads
from mesh.features.tasks.steering.answers import record_withdrawal
from mesh.features.tasks.steering.step_questions import confirmation_steps
from mesh.operations.context import Context
from mesh.worknode.backlog.task import Row
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.resumption.part_mailboxes import KeyCache, Mailboxes
from mesh.worknode.resumption.parts import current_part, is_given_up
from mesh.worknode.resumption.steps import continued_line
from mesh.worknode.resumption.suspension import clearing_writes
from mesh.worknode.state.task_state import COMPLETED, FAILED, FREE

_GIVEN_UP: Final = "its task has ended, or goes on in another part"
_PART_CANCELLED: Final = "its current part was cancelled"


async def withdraw_questions(context: Context, task: WorknodeId, row: Row) -> None:
    """Close the questions that a run has asked on an address, without knowing of its restart."""
    if row.restarted_era is None or row.parked is not Stage.NEEDS_ANSWER:
        return
    if threads := open_threads(context.node.replica, task):
        with suppress(Denied, Conflict, Precondition):
            await record_withdrawal(context, task, threads)


def due_writes(context: Context, task: WorknodeId, row: Row) -> list[Write]:
    """Return the next writes that an address or a part lacks; none for any other task."""
    store = context.node.replica.store
    if row.part is not None:
        is_left_open = row.is_open and is_given_up(store, row.part)
        return writer_for(context, task).cancelled(_GIVEN_UP) if is_left_open else []
    for part in context.node.tasks.given_up_parts(task):
        return writer_for(context, part).cancelled(_GIVEN_UP)
    if row.restarted_era is None or not row.is_open or row.parked is not None:
        return []
    return _status_writes(context, task, row) or _waking_writes(context, current_part(store, task))


def _status_writes(context: Context, address: WorknodeId, row: Row) -> list[Write]:
    """Return the writes after which an open address has the status of its current part."""
    backlog = context.node.tasks
    part = current_part(context.node.replica.store, address)
    writer = writer_for(context, address)
    current = backlog.row(part)
    if current is not None and current.status == COMPLETED:
        # `done` completes the address first, so this status was set on the part itself.
        return writer.decided(COMPLETED)
    if current is None or not backlog.is_open(part) or current.is_stub:
        return writer.cancelled(_PART_CANCELLED)
    if current.status == FAILED:
        return [] if row.status == FAILED else writer.marked(FAILED)
    is_outdated = row.holder is None and row.status not in {*FREE, current.status}
    return writer.marked("pending") if is_outdated else []


def _waking_writes(context: Context, part: WorknodeId) -> list[Write]:
    """Return the writes that end a part's `receive`, if a message lies in another mailbox."""
    replica = context.node.replica
    row = context.node.tasks.row(part)
    if row is None or row.suspension is None or not row.suspension.is_receiving:
        return []
    confirmations = confirmation_steps(replica, part)
    line = continued_line(replica, part, confirmations)
    mailboxes = Mailboxes.of(replica, part, context.services.get(KeyCache))
    has_unread = bool(mailboxes.unread_by(part, line, confirmations))
    return clearing_writes(part, replica.store.worknodes[part]) if has_unread else []
