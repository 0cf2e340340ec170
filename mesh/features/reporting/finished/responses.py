"""
The guard that records what a caller knew when they commented, archived or cancelled a project.

A person responds to a task's incidents by commenting on it or by archiving it. The *response* names
the incidents that their node had, so a note that was written offline silences nothing that arrives
later. An agent's response names none.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from heapq import nlargest
from math import inf
from typing import Final

from capability.ids import TRASH, WorknodeId
from capability.ops import NS_COMMENT
from capability.permissions import ARCHIVE, COMMENT, WRITE
from mesh.core.writes import AddToSet, Append, Move, SetRegister, Write
from mesh.features.agents.authority import is_person, is_restricted_to_fields, permission_filter
from mesh.features.policy.edits import speaks_for_person
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices
from mesh.worknode.decisions import stops, withdrawals
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import STATUS
from mesh.worknode.state.task_state import CANCELLED
from mesh.worknode.swarms import cancelled_swarms
from mesh.worknode.syntax.bookkeeping import RESPONSES
from mesh.worknode.syntax.text import from_json
from mesh.worknode.tickets import once

#: A larger batch is an import's, and may have no room for more.
_WRITES_MAX: Final = 64
#: The tasks whose incidents one archiving ends, so that it fits in an entry.
_RESPONSES_MAX: Final = 200
#: The items in which it looks for them. Reports look at as many.
_READ_MAX: Final = 2_000
#: Other operations comment in passing, as a lander does on what it has left out.
_RESPONDING: Final = frozenset({"comment", "update", "edit", "archive", "delete"})


async def check(context: Context, writes: Sequence[Write]) -> Sequence[Write]:
    """Return the responses and notes for *writes*, as far as the caller may write them."""
    if len(writes) > _WRITES_MAX:
        return ()
    store = context.node.replica.store
    records: list[Write] = []
    for write in writes:
        match write:
            case Append(node=item, name="comments") if write.ns == NS_COMMENT:
                if kind_of(store, item) in CLAIMABLE:
                    records.append(_response(item, _named(context, item)))
            case Move(node=item) if write.parent == TRASH:
                # One grant must cover the whole entry.
                if permission_filter(context, ARCHIVE | COMMENT | WRITE)(item):
                    records += await _archiving(context, item)
            case SetRegister(node=item) if (write.ns, write.name) == STATUS:
                if write.value == CANCELLED and stops.shows_in_status(store, item):
                    records += await _cancellation(context, item)
            case AddToSet(node=item) if cancelled_swarms.is_cancellation(write):
                records += await _cancellation(context, item)
    return () if records and is_restricted_to_fields(context) else list(dict.fromkeys(records))


async def _cancellation(context: Context, project: WorknodeId) -> list[Write]:
    # The resume of a cancelled project writes that status again, and decides nothing by it.
    is_news = withdrawals.CANCELLATIONS.isdisjoint(context.node.tasks.stops(project))
    if not is_news or not permission_filter(context, WRITE)(project):
        return []
    return await _note(context, project, withdrawals.CANCELLED)


async def _archiving(context: Context, item: WorknodeId) -> list[Write]:
    # A task that was moved here may be outside the scope of the caller's grant.
    is_covered = permission_filter(context, ARCHIVE | COMMENT | WRITE)
    incidents = {
        task: names
        async for task in _latest_tasks(context, item)
        if is_covered(task) and (names := _named(context, task))
    }
    # Without a response of its own, the archiving would pass for one of 0.5.0 or earlier.
    responses = [_response(task, names) for task, names in {item: [], **incidents}.items()]
    return [*responses[:_RESPONSES_MAX], *await _note(context, item, withdrawals.ARCHIVED)]


async def _note(context: Context, item: WorknodeId, name: str) -> list[Write]:
    store = context.node.replica.store
    unfinished = list[WorknodeId]()
    async for task in _within(context, item):
        # A task on disk is completed, or has a cancellation of its own.
        if task not in store.worknodes.finished and withdrawals.is_unfinished(store, task):
            unfinished.append(task)
            if len(unfinished) == withdrawals.NOTED_MAX:
                break
    return withdrawals.note_writes(store, item, name, unfinished)


async def _latest_tasks(context: Context, item: WorknodeId) -> AsyncIterator[WorknodeId]:
    """Yield the tasks in memory, and then those that went to disk last, a page at a time."""
    store = context.node.replica.store
    slices = query_slices(context.node)
    page_of = store.worknodes.finished.page_number
    pages = {
        it: inf if (page := page_of(it)) is None else page async for it in _within(context, item)
    }
    for task in nlargest(_READ_MAX, pages, key=pages.__getitem__):
        await slices.next()
        if kind_of(store, task) in CLAIMABLE:
            yield task


async def _within(context: Context, item: WorknodeId) -> AsyncIterator[WorknodeId]:
    """Yield the items at and below *item*, the nearest first. Other calls run in between."""
    slices = query_slices(context.node)
    items = [item]
    for above in items:
        await slices.next()
        yield above
        items += sorted(context.node.replica.store.tree.family(above))


def _response(item: WorknodeId, names: list[str]) -> Write:
    return Append(item, NS_COMMENT, RESPONSES, from_json(names or None))


def _named(context: Context, task: WorknodeId) -> list[str]:
    """Return the names of the incidents of a task to which the caller responds."""
    store = context.node.replica.store
    may_have_any = history_of(store, task).completion or once.has_tickets(store, task)
    if not may_have_any or not _is_persons(context, task):
        return []
    # Every write passes this guard, and few need all that reports import.
    from mesh.features.reporting.finished.incidents import incident_names  # noqa: PLC0415

    return incident_names(context.node, task)


def _is_persons(context: Context, task: WorknodeId) -> bool:
    return (
        context.operation in _RESPONDING and is_person(context) and speaks_for_person(context, task)
    )
