"""Notes on a task what its run creates under a key; see `mesh.worknode.resumption.made_tasks`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

from capability.ids import WorknodeId, session_id
from mesh.core import sessions
from mesh.core.errors import Denied
from mesh.operations.context import Context
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.resumption.made_tasks import (
    FIRST_ERA,
    Making,
    awaiting_writes,
    mapping_writes,
    note_writes,
    submission_writes,
)
from mesh.worknode.resumption.steps import continued_line, fresh_start_hlc
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import id_bytes


def maker_of(context: Context, made_by: str | None) -> WorknodeId | None:
    """
    Return the task whose run is calling: *made_by*, or else that of the caller's `mesh work` job.

    A task that this node never claimed does not count, since a command may use another mesh.
    """
    node = context.node
    store = context.node.replica.store
    if made_by is not None:
        task = id_bytes(made_by)
        claims = () if task is None else store.task_state(task).claims
        return task if any(author == node.node_key for author, _ in claims) else None
    if not sessions.is_job(context.session):
        return None
    job = session_id(context.session)
    held = node.tasks.claims_of(node.node_key)
    return next((task for task, claim in held.items() if claim.session == job), None)


async def note_made(context: Context, task: WorknodeId, items: Iterable[WorknodeId]) -> None:
    """Call it in the `one_entry` block that creates *items*, so that no crash comes between."""
    store = context.node.replica.store
    record = store.worknodes.get(task)
    if record is not None and (writes := note_writes(record, task, _outside(store, task, items))):
        # An agent that may not write to its task can still create items.
        with suppress(Denied):
            await context.submit(writes)


async def note_mapped(
    context: Context, task: WorknodeId, items: list[WorknodeId], era: str, making: Making | None
) -> None:
    """Like `note_made`, for the children of a map of *task*."""
    store = context.node.replica.store
    outside = _outside(store, task, items)
    record = store.worknodes.get(task)
    if record is not None and (writes := mapping_writes(record, task, outside, era, making)):
        await context.submit(writes)


def _outside(store: Store, task: WorknodeId, items: Iterable[WorknodeId]) -> Iterator[WorknodeId]:
    return (item for item in items if task not in ancestors_of(store, item))


async def note_awaited(context: Context, task: WorknodeId, items: list[WorknodeId]) -> None:
    """Record the keyed tasks for which a map of *task* waits, so that its end waits for them."""
    if writes := awaiting_writes(context.node.replica.store.worknodes[task], task, items):
        await context.submit(writes)


async def note_submitted(
    context: Context, task: WorknodeId, items: list[WorknodeId], making: Making | None
) -> None:
    """Like `note_made`, for the tasks that a fresh start of *task* would submit again."""
    replica = context.node.replica
    is_afresh = fresh_start_hlc(replica.store, task) != 0
    era = continued_line(replica, task, ()).era_of_children if is_afresh else FIRST_ERA
    if writes := submission_writes(replica.store.worknodes[task], task, items, era, making):
        await context.submit(writes)
