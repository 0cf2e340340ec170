"""The messages of `m.send` that a task has ended without reading."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.features.tasks.steering.step_questions import confirmation_steps
from mesh.replica.replica import Replica
from mesh.worknode.mailbox import Message, has_messages
from mesh.worknode.part_mailboxes import Mailboxes
from mesh.worknode.parts import has_ever_restarted, last_part, part_of
from mesh.worknode.steps import final_line


def left_unread(replica: Replica, task: WorknodeId) -> list[Message]:
    """Return the unread messages of a task, the oldest first; none if the task is still open."""
    store = replica.store
    if not has_messages(store, task) and not has_ever_restarted(store, task):
        return []
    if not store.task_state(task).is_ended or part_of(store, task) is not None:
        return []
    part = last_part(replica, task)
    confirmations = confirmation_steps(replica, part)
    line = final_line(replica, part, confirmations)
    return Mailboxes.of(replica, task).unread_by(part, line, confirmations)
