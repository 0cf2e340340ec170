"""Since when a task has been ready, for the swarm's page, its metrics and a cluster's verdict."""

from __future__ import annotations

from capability.ids import WorknodeId
from crdt.hlc import milliseconds
from mesh.node.node import Node
from mesh.worknode.resumption.mailbox import messages_of


def ready_since_ms(node: Node, task: WorknodeId, now_ms: int) -> int:
    """Return the time of the latest event that can have made *task* ready. No field records it."""
    row = node.tasks.row(task)
    if row is None:
        return now_ms
    needed = filter(None, map(node.tasks.row, row.needs))
    events = node.replica.store.worknodes[task].steps
    messages = messages_of(node.replica, task).values() if events else ()
    # A tenant's task counts as ready only since the tenant's latest turn. Its wait behind the same
    # tenant's earlier tasks is no delay of the workers.
    tenant = node.tasks.containers.tenant_of(task)
    times_ms = (
        0 if tenant is None else milliseconds(node.tasks.order.tenant_queues.claimed_hlc(tenant)),
        *(row.since_ms, row.retry_ms, row.ended_ms, row.wakes_ms),
        *(other.ended_ms for other in needed),
        *(milliseconds(step.hlc) for step in events),
        *(milliseconds(message.hlc) for message in messages),
    )
    return max((time_ms for time_ms in times_ms if 0 < time_ms <= now_ms), default=now_ms)
