"""
Work that was finished although a person had archived it, or cancelled its project.

Neither is a fact in a task's history. So archiving an item or cancelling a project notes on it
which of its tasks were not done on that node. If one of those is done later, or turns out to have
been done elsewhere, it is flagged like a cancelled task.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from capability.ids import TRASH, WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import MULTI, DotCell
from mesh.core.writes import SetMulti, Write
from mesh.worknode.decisions import stops
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import checked_task, lineage
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.bookkeeping import ARCHIVED_UNFINISHED, CANCELLED_UNFINISHED

#: Multi-value registers, so that the notes of people who were apart all count.
ARCHIVED: Final = ARCHIVED_UNFINISHED
CANCELLED: Final = CANCELLED_UNFINISHED
#: The tasks that a note names. For further ones, only a later landing is flagged.
NOTED_MAX: Final = 2_000
_ID_BYTES: Final = 6
#: The stops that come with the note `CANCELLED`.
CANCELLATIONS: Final = frozenset({stops.Cancelled(), stops.CancelledSwarm()})


def is_unfinished(store: Store, item: WorknodeId) -> bool:
    return kind_of(store, item) in CLAIMABLE and store.task_state(item).result is None


def note_writes(
    store: Store, item: WorknodeId, name: str, tasks: Iterable[WorknodeId]
) -> list[Write]:
    """Return the note *name* on *item* of those *tasks* that have no result."""
    unfinished = [_short(task) for task in tasks if is_unfinished(store, task)]
    if not unfinished and not _notes(store, item, name):
        return []
    return [SetMulti(item, NS_PLAIN, name, " ".join(unfinished))]


def missed_archivings(store: Store, task: WorknodeId) -> list[int]:
    """Return the timestamps at which a done task was archived by people who had not seen that."""
    if not _is_work(store, task):
        return []
    missed = []
    for item, hlc in archivings(store, task).items():
        # An archiving of 0.5.0 or earlier has no note, and no note has a task that its author did
        # not know.
        landings = history_of(store, task).landings
        has_landed_since = bool(landings) and landings[-1].hlc > hlc
        missed += _noted(store, item, ARCHIVED, task) or ([hlc] if has_landed_since else [])
    return missed


def missed_cancellations(store: Store, task: WorknodeId) -> list[int]:
    """Like `missed_archivings`, for the standing cancellations of its projects and swarms."""
    if not _is_work(store, task):
        return []
    return [
        hlc
        for item in lineage(store, task)[1:]
        for hlc in _noted(store, item, CANCELLED, task)
        if not CANCELLATIONS.isdisjoint(stops.standing(store, item))
    ]


def archivings(store: Store, item: WorknodeId) -> dict[WorknodeId, int]:
    """Return the items at and above *item* that are in the trash, and when each was moved there."""
    found = {}
    for above in lineage(store, item):
        if store.parent(above) == TRASH:
            stamps = (move.key[0] for move in store.worknodes[above].moves.values())
            found[above] = max((hlc for hlc in stamps if isinstance(hlc, int)), default=0)
    return found


def note_stamps(store: Store, item: WorknodeId) -> frozenset[int]:
    return frozenset(hlc for name in (ARCHIVED, CANCELLED) for hlc, _ in _notes(store, item, name))


def _is_work(store: Store, task: WorknodeId) -> bool:
    return store.task_state(task).result is not None and checked_task(store, task) is None


def _noted(store: Store, item: WorknodeId, name: str, task: WorknodeId) -> list[int]:
    return [hlc for hlc, text in _notes(store, item, name) if _short(task) in str(text)]


def _notes(store: Store, item: WorknodeId, name: str) -> Sequence[tuple[int, object]]:
    cell = store.cell(item, (NS_PLAIN, name, MULTI))
    return list(cell.dots.values()) if isinstance(cell, DotCell) else []


def _short(task: WorknodeId) -> str:
    return task[:_ID_BYTES].hex()
