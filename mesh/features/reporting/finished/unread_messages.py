"""The messages of `m.send` that a task has not read."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.features.tasks.steering.step_questions import confirmation_steps
from mesh.replica.replica import Replica
from mesh.worknode.resumption.mailbox import MailboxMessage, has_messages
from mesh.worknode.resumption.part_mailboxes import Mailboxes
from mesh.worknode.resumption.parts import has_ever_restarted, last_part, part_of
from mesh.worknode.resumption.steps import continued_line, final_line


def left_unread(replica: Replica, task: WorknodeId) -> list[MailboxMessage]:
    """Return the unread messages of a task, the oldest first; none if the task is still open."""
    may_have_any = _takes_messages(replica, task) and replica.store.task_state(task).is_ended
    return unread(replica, task, is_over=True) if may_have_any else []


def unread(replica: Replica, task: WorknodeId, *, is_over: bool) -> list[MailboxMessage]:
    """Return a task's unread messages, the oldest first. *is_over* says that its work has ended."""
    if not _takes_messages(replica, task):
        return []
    part = last_part(replica, task)
    confirmations = confirmation_steps(replica, part)
    line = (final_line if is_over else continued_line)(replica, part, confirmations)
    return Mailboxes.of(replica, task).unread_by(part, line, confirmations)


def _takes_messages(replica: Replica, task: WorknodeId) -> bool:
    """Whether the task may have messages. Those in a part belong to its address."""
    store = replica.store
    has_any = has_messages(store, task) or has_ever_restarted(store, task)
    return has_any and part_of(store, task) is None
