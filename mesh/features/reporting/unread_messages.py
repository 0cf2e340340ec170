"""The messages of `m.send` that a task has ended without reading."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.features.tasks.steering.step_questions import confirmation_steps
from mesh.replica.replica import Replica
from mesh.worknode.mailbox import Message, has_messages, unread_by
from mesh.worknode.steps import final_line


def left_unread(replica: Replica, task: WorknodeId) -> list[Message]:
    """Return the unread messages of a task, the oldest first; none if the task is still open."""
    if not has_messages(replica.store, task) or not replica.store.task_state(task).is_ended:
        return []
    line = final_line(replica, task, confirmation_steps(replica, task))
    return unread_by(replica, task, line.steps)
