"""
Undoing a task's cancellation, by `mesh reopen` or by setting its status.

Either acts as `mesh redrive --resume`, so that no stored step is paid for again. Once the task's
`on_failure` has begun, those steps may have been undone, so the task starts afresh.
"""

from __future__ import annotations

from functools import partial

from capability.ids import WorknodeId
from mesh.features.agents.assignment import name_of
from mesh.features.tasks.batches.mapped_tasks import has_progress
from mesh.features.tasks.managing import shortcuts
from mesh.features.tasks.managing.rewinding import resume_by
from mesh.features.tasks.managing.shortcuts import StillOpen
from mesh.features.tree import handlers
from mesh.operations.args import EditArgs, UpdateArgs
from mesh.operations.context import Context
from mesh.operations.shorthands import changes_of
from mesh.worknode.items.declared import handled_by
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import WorknodeSummary
from mesh.worknode.lookup.names import is_archived
from mesh.worknode.resumption.parts import ended_part
from mesh.worknode.resumption.pruned import is_stub
from mesh.worknode.state.task_state import CANCELLED


def _has_steps_to_keep(context: Context, item: WorknodeId) -> bool:
    replica = context.node.replica
    store = replica.store
    if store.task_state(item).status != CANCELLED or handled_by(store, item) is not None:
        return False
    if is_stub(store, item) or is_archived(store, item):
        return False
    return ended_part(replica, item) != item or has_progress(store, item)


async def reopen(
    context: Context, item: WorknodeId, reason: str | None
) -> WorknodeSummary | StillOpen:
    if not _has_steps_to_keep(context, item):
        return await shortcuts.reopen(context, item, reason)

    async def submit_reopening() -> None:
        await context.submit(shortcuts.reopen_writes(context, item, reason))

    await resume_by(context, item, submit_reopening)
    return context.response(item)


async def update(context: Context, args: UpdateArgs | EditArgs) -> WorknodeSummary:
    item = resolve(context.node.replica, args["node"])
    sets_status = "status" in changes_of(args, name_of(context)).set
    if not (sets_status and _has_steps_to_keep(context, item)):
        return await handlers.update(context, args)
    await resume_by(context, item, partial(handlers.update, context, args))
    return context.response(item)
