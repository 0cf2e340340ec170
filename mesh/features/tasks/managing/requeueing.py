"""Requeueing one failed or expired task, with its stored steps."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.features.tree.handlers import update_sets
from mesh.operations.context import Context
from mesh.worknode.items.declared import revival_writes
from mesh.worknode.resumption.parts import current_part
from mesh.worknode.state.task_state import FREE


async def requeue(context: Context, task: WorknodeId, *, is_afresh: bool = False) -> None:
    """Requeue *task*. If its `on_failure` has begun, it runs again only with *is_afresh*."""
    async with context.node.one_entry():
        if revival := revival_writes(context.node.replica.store, task, is_afresh=is_afresh):
            await context.submit(revival)
        lifetime = renewed_lifetime(context, task)
        await update_sets(context, task, set=(("status", "pending"), *lifetime))


def has_expired(context: Context, task: WorknodeId) -> bool:
    """Whether *task* has expired. One that waits for a review or an answer does not expire."""
    node = context.node
    node.tasks.refresh()
    current = node.tasks.row(current_part(node.replica.store, task)) or node.tasks.row(task)
    awaits_claim = current is not None and current.holder is None and current.status in FREE
    return awaits_claim and node.tasks.has_expired(task, node.now().wall_ms)


def renewed_lifetime(context: Context, task: WorknodeId) -> tuple[tuple[str, str], ...]:
    """Return the field to set on a task that has expired; none for any other."""
    node = context.node
    if not has_expired(context, task) or (row := node.tasks.row(task)) is None:
        return ()
    # A lifetime counts from the task's creation, so under the swarm's default an expired task would
    # expire again at once. Give the task its own lifetime: its age plus the default.
    lifetime_s = node.tasks.default_lifetime_s(task)
    age_s = (node.now().wall_ms - row.since_ms) // 1_000 + 1
    return (("expires_after", "" if lifetime_s is None else f"{age_s + lifetime_s}s"),)
