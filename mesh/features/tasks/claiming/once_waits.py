"""A task whose run has given up waiting at a `once` step is left to nodes that can go on."""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.features.splits import host_lists
from mesh.operations.context import Context
from mesh.worknode.lifecycle.obstacles import Obstacle, WaitReason
from mesh.worknode.state.store import Store
from mesh.worknode.tickets import once
from mesh.worknode.tickets.lost_tickets import loss_for

AFTER_A_LOSS: Final = (
    "may have made its `once` call already, since a host was restored, copied or forgotten"
)


@define(eq=False)
class LastingWaits:
    """The tasks with such a wait, so that the alerts need not read every open task."""

    tasks: set[WorknodeId] = field(factory=set)

    def note_change(self, store: Store, task: WorknodeId) -> None:
        if once.lasting_wait(store, task) is None or store.task_state(task).is_ended:
            self.tasks.discard(task)
        else:
            self.tasks.add(task)


def once_obstacle(context: Context, task: WorknodeId) -> Obstacle | None:
    node = context.node
    if (lasting := once.lasting_wait(node.replica.store, task)) is None:
        return None
    if loss_for(node.replica, lasting.address) is not None:
        return Obstacle(WaitReason.ONCE, AFTER_A_LOSS)
    if host_lists.short_list(node, lasting.address) is None:
        return None
    awaited = host_lists.awaited_hosts(context, lasting.address)
    return Obstacle(WaitReason.ONCE, f"waits at a `once` step for {awaited}")
