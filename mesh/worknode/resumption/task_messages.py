"""
The messages of `mesh tell` by the task that they address, which has no link to them.

A reader that may not write a message marks it as read in its node's profile.

A person's message to a task above a restricted member's subtree has a copy in that subtree.
A message and its copies have the same origin key.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from capability.ids import NodeKey, WorknodeId, worknode_id
from capability.ops import NS_PLAIN, NS_SELF
from crdt.cells import SET, CellKey, DotCell
from mesh.worknode.state.store import Store, Told
from mesh.worknode.syntax.text import id_bytes, id_text
from mesh.worknode.system.folders import folder_id, folders_named, is_created_in, scope_of_folder
from mesh.worknode.system.node_profile import FOLDER as AGENTS
from mesh.worknode.system.node_profile import machine_of

#: The name of the system folder.
FOLDER: Final = "messages"
RECIPIENTS: Final = "recipients"
READ_BY: Final = "read_by"
#: A set in a profile, of `read_mark`s.
READ_MARKS: Final = "_read"


def task_messages(
    store: Store, task: WorknodeId, heir: WorknodeId | None = None
) -> list[WorknodeId]:
    """
    Return the messages to a task that are not archived, in no particular order.

    With *heir*, a task below it, a copy in the heir's subtree stands in for an unreadable message.

    Cost: O(messages and agents) once, and then O(items changed since the last call).
    """
    if not has_messages(store):
        return []
    addressed = _told(store).by_recipient.get(task, ())
    found = [it for it in addressed if _may_address(store, it, heir or task)]
    if not store.scopes.restricted:
        return found
    return [it for it in found if it == next(filter(found.__contains__, with_copies(store, it)))]


def with_copies(store: Store, message: WorknodeId) -> list[WorknodeId]:
    """Return a message and its copies, or the copies that this node has, the outermost first."""
    origin = store.origins[message]
    if not store.scopes.restricted or scope_of_folder(store, origin.parent, FOLDER) is None:
        return [message]
    folders = sorted(folders_named(store, FOLDER), key=lambda it: len(store.ancestors(it)))
    found = (worknode_id(folder, origin.key_class, origin.key) for folder in folders)
    return [it for it in found if store.exists(it)] or [message]


def has_messages(store: Store) -> bool:
    """Whether `task_messages` may find any, for some task."""
    if not store.scopes.has_subtrees:
        return store.exists(folder_id(store.root, FOLDER, store.root))
    return bool(folders_named(store, FOLDER))


def addressed_by(store: Store, items: Iterable[WorknodeId]) -> set[WorknodeId]:
    """Return the tasks to which any messages among *items* are addressed."""
    if not has_messages(store):
        return set()
    messages = _within(store, FOLDER, items)
    return {task for message in messages for task in _recipients(store, message)}


def read_mark(message: WorknodeId, reader: str) -> str:
    return f"{id_text(message)} {reader}"


def read_marks(store: Store, profile: WorknodeId) -> Iterator[tuple[WorknodeId, str]]:
    """Yield each message that a profile marks as read, with its reader."""
    for mark in _texts(store, profile, (NS_SELF, READ_MARKS, SET)):
        text, _, reader = mark.partition(" ")
        if message := id_bytes(text):
            yield message, reader


def readers_of(store: Store, message: WorknodeId, counts: Callable[[NodeKey], bool]) -> list[str]:
    """
    Return the names of those who have read a message, sorted.

    A profile can mark any message in any name, so only the machines that *counts* are believed.
    """
    marked = (name for machine, name in _told(store).readers.get(message, ()) if counts(machine))
    return sorted({*marked, *_texts(store, message, (NS_PLAIN, READ_BY, SET))})


def is_read_for(store: Store, message: WorknodeId, task: WorknodeId) -> bool:
    """Whether a message has been read by someone who may work on *task*."""

    def works_there(machine: NodeKey) -> bool:
        return any(is_created_in(store, task, it) for it in store.scopes.by_holder.get(machine, ()))

    copies = (it for it in with_copies(store, message) if _may_address(store, it, task))
    return any(readers_of(store, it, works_there) for it in {message, *copies})


def _told(store: Store) -> Told:
    if store.told is None:
        store.told = Told(store.follow_rarely(), {}, {})
        for name in (FOLDER, AGENTS):
            for folder in folders_named(store, name):
                store.told.changed.update(store.tree.family(folder))
    told = store.told
    if told.changed:
        for message in _within(store, FOLDER, told.changed):
            for recipient in _recipients(store, message):
                told.by_recipient.setdefault(recipient, set()).add(message)
        for profile in _within(store, AGENTS, told.changed):
            if machine := machine_of(store, profile):
                for message, reader in read_marks(store, profile):
                    told.readers.setdefault(message, set()).add((machine, reader))
        told.changed.clear()
    return told


def _within(store: Store, name: str, items: Iterable[WorknodeId]) -> list[WorknodeId]:
    """Return those of *items* that are in a system folder *name*."""
    families = [store.tree.family(folder) for folder in folders_named(store, name)]
    candidates = list(items)
    return [item for family in families for item in candidates if item in family]


def _may_address(store: Store, message: WorknodeId, task: WorknodeId) -> bool:
    """Keep a restricted member from instructing the tasks of other subtrees."""
    scope = scope_of_folder(store, store.parent(message), FOLDER)
    return scope is not None and is_created_in(store, task, scope)


def _recipients(store: Store, message: WorknodeId) -> Iterator[WorknodeId]:
    return filter(None, map(id_bytes, _texts(store, message, (NS_PLAIN, RECIPIENTS, SET))))


def _texts(store: Store, item: WorknodeId, key: CellKey) -> list[str]:
    cell = store.cell(item, key)
    members = cell.dots.values() if isinstance(cell, DotCell) else ()
    return [member for _, member in members if isinstance(member, str)]
