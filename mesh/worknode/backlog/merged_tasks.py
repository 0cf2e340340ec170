"""
Tasks that were closed as duplicates, and the dependants that their closer had not seen.

Closing a duplicate makes its dependants wait for the original. A dependency that was added offline
would miss that, and its task would start too early. So the duplicate notes its original, and such a
task needs the original too. This is derived on read, and reopening the duplicate undoes it.

The duplicate's parent waits for the original too. That dependency stands in for a subtask, so
unlike others it does not hold up the parent's other subtasks.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from attrs import evolve

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import REGISTER, RegisterCell, dot_entry
from mesh.core.writes import SetRegister
from mesh.worknode.backlog.task import Row
from mesh.worknode.lifecycle.facts import Cancelled
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.obstacles import SEARCH_MAX
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.bookkeeping import DUPLICATE_OF
from mesh.worknode.syntax.text import id_bytes, id_text

#: The dependants that a note names, so that it fits in a field. Further ones count as unseen.
_NOTED_MAX: Final = 500
#: On a parent, before the id of each original that stands in for a subtask.
_STANDS_IN: Final = "_stands_in:"


def note_write(
    duplicate: WorknodeId, original: WorknodeId, relinked: Iterable[WorknodeId]
) -> SetRegister:
    """The *relinked* dependants get a dependency of their own, which a person may remove again."""
    ids = [original, *sorted(relinked)[:_NOTED_MAX]]
    return SetRegister(duplicate, NS_PLAIN, DUPLICATE_OF, " ".join(map(id_text, ids)))


def stand_in_write(parent: WorknodeId, original: WorknodeId) -> SetRegister:
    return SetRegister(parent, NS_PLAIN, _STANDS_IN + id_text(original), True)


def stands_in(store: Store, parent: WorknodeId, need: WorknodeId) -> bool:
    return store.value(parent, NS_PLAIN, _STANDS_IN + id_text(need)) is True


def with_originals(store: Store, task: WorknodeId, row: Row) -> Row:
    """Return a task's *row*, with the originals of the duplicates that it needs."""
    if not (row.needs and row.is_open):
        return row
    needs = set(row.needs)
    unread = sorted(row.needs - row.waived)
    while unread and len(needs) < SEARCH_MAX:
        original = _original_for(store, task, duplicate=unread.pop())
        if original is not None and original != task and original not in needs | row.waived:
            needs.add(original)
            unread.append(original)
    return row if needs == row.needs else evolve(row, needs=frozenset(needs))


def has_note(store: Store, item: WorknodeId) -> bool:
    return store.cell(item, (NS_PLAIN, DUPLICATE_OF, REGISTER)) is not None


def _original_for(store: Store, task: WorknodeId, *, duplicate: WorknodeId) -> WorknodeId | None:
    note = store.cell(duplicate, (NS_PLAIN, DUPLICATE_OF, REGISTER))
    if not isinstance(note, RegisterCell) or not isinstance(note.value, str):
        return None
    history = history_of(store, duplicate)
    closings = (it for it in history.of(Cancelled) if dot_entry(it.dot) == dot_entry(note.dot))
    original, _, relinked = note.value.partition(" ")
    if id_text(task) in relinked or not any(map(history.stands, closings)):
        return None
    return id_bytes(original)
