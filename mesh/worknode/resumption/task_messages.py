"""The messages of `mesh tell` by the task that they address, which has no link to them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import SET, DotCell
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import id_bytes
from mesh.worknode.system.folders import folder_named

#: The creation key of the messages folder under the root.
FOLDER: Final = "messages"
RECIPIENTS: Final = "recipients"


def task_messages(store: Store, task: WorknodeId) -> list[WorknodeId]:
    """
    Return the messages to a task that are not archived, in no particular order.

    Cost: O(messages) once, and then O(items changed since the last call).
    """
    folder = folder_named(store, FOLDER)
    if not store.exists(folder):
        return []
    family = store.tree.family(folder)
    if store.told is None:
        store.told = store.follow_rarely(), {}
        store.told[0].update(family)
    changed, by_recipient = store.told
    for message in [item for item in changed if item in family]:
        for recipient in _recipients(store, message):
            by_recipient.setdefault(recipient, set()).add(message)
    changed.clear()
    return [message for message in by_recipient.get(task, ()) if message in family]


def has_messages(store: Store) -> bool:
    """Whether `task_messages` may find any, for some task."""
    return bool(store.tree.family(folder_named(store, FOLDER)))


def addressed_by(store: Store, items: Iterable[WorknodeId]) -> set[WorknodeId]:
    """Return the tasks to which any messages among *items* are addressed."""
    folder = folder_named(store, FOLDER)
    family = store.tree.family(folder) if store.exists(folder) else ()
    return {task for item in items if item in family for task in _recipients(store, item)}


def _recipients(store: Store, message: WorknodeId) -> Iterator[WorknodeId]:
    cell = store.cell(message, (NS_PLAIN, RECIPIENTS, SET))
    for _, address in cell.dots.values() if isinstance(cell, DotCell) else ():
        if isinstance(address, str) and (recipient := id_bytes(address)):
            yield recipient
