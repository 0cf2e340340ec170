"""
Keeping the order of an imported plan when a step is skipped: cancelled, or archived unfinished.

Each step depends only on the one before it. So the step after a skipped one also needs what that
one needed. This is derived on read: it holds at once, however many machines skip steps, and
reopening a step undoes it.
"""

from __future__ import annotations

from attrs import evolve

from capability.ids import WorknodeId
from mesh.worknode.backlog.task import Row, is_ordered, row_of
from mesh.worknode.lifecycle.obstacles import SEARCH_MAX
from mesh.worknode.lookup.names import ancestors_of, is_archived
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import CANCELLED


def is_step(store: Store, task: WorknodeId) -> bool:
    return any(is_ordered(store, ancestor) for ancestor in ancestors_of(store, task))


def past_skipped_steps(store: Store, task: WorknodeId, row: Row) -> Row:
    """Return a task's *row*, with the needs that skipped steps pass on to it."""
    if not (row.needs and row.is_open and is_step(store, task)):
        return row
    needs = set(row.needs)
    unread = sorted(row.needs - row.waived)
    while unread and len(needs) < SEARCH_MAX:
        step = unread.pop()
        earlier = row_of(store, step)
        if earlier is not None and _is_skipped(store, step, earlier):
            passed_on = earlier.needs - earlier.waived - needs - {task}
            needs |= passed_on
            unread += sorted(passed_on - row.waived)
    return evolve(row, needs=frozenset(needs))


def _is_skipped(store: Store, step: WorknodeId, row: Row) -> bool:
    return row.status == CANCELLED or (row.is_open and is_archived(store, step))


def may_pass_on_other_needs(old: Row | None, new: Row | None) -> bool:
    """Whether this change of an item can change the needs of the steps after it."""
    return _bearing(old) != _bearing(new)


def _bearing(row: Row | None) -> object:
    return row and (row.status == CANCELLED, row.is_open, row.parent, row.needs, row.waived)
