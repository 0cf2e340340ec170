"""
What a restricted member reads in place of the other nodes' profiles.

A profile lies in the agents folder of the root, or of another subtree. So each subtree that has
restricted readers has a folder with a copy of some fields of each profile, reduced to what concerns
that subtree. `mesh.features.cluster.profile_copies` writes them. Full readers ignore them, since a
restricted member can write there too.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import RegisterCell
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import Json, id_bytes, to_json
from mesh.worknode.system.folders import folder_named, is_created_in

FOLDER: Final = "machines"
#: The folder's list of the items, in its subtree or above it, that an item outside `blocks`.
BLOCKED: Final = "_blocked"
#: Set once the folder has had a copy of every profile.
COMPLETE: Final = "_is_complete"
_KEY_BYTES: Final = 16


def copy_name(author: NodeKey, name: str) -> str:
    """Name the folder's register for the field *name* of a node's profile."""
    return f"{name} {author[:_KEY_BYTES].hex()}"


def _cells(store: Store, reader: NodeKey, name: str) -> Iterator[RegisterCell]:
    for subtree in store.scopes.restricted.get(reader, ()):
        if cell := store.register(folder_named(store, FOLDER, subtree), NS_PLAIN, name):
            yield cell


def copies(store: Store, author: NodeKey, name: str) -> list[RegisterCell]:
    """Return the copies that this node reads of a field of another node's profile."""
    return [] if author == store.author else [*_cells(store, store.author, copy_name(author, name))]


def with_copies(store: Store, author: NodeKey, name: str, value: Json) -> Json:
    """Join the copies of a field to the *value* that it has in the profile, if that is readable."""
    for cell in copies(store, author, name):
        value = joined(value, to_json(cell.value))
    return value


def joined(value: Json, more: Json) -> Json:
    """Join what a field says of one subtree to the *value* that it has for others."""
    match value, more:
        case None, _:
            return more
        case dict(known), dict(rows):
            return rows | known
        case list(known), list(rows):
            # A worker that serves several subtrees is listed for each.
            return [*known, *(row for row in rows if row not in known)]
    return value


def lacks_copies(store: Store, item: WorknodeId) -> bool:
    """Whether this node is restricted, and may not know the workers that serve *item* yet."""
    subtrees = store.scopes.restricted.get(store.author, ())
    folders = [folder_named(store, FOLDER, it) for it in subtrees if is_created_in(store, item, it)]
    return bool(folders) and not any(store.value(it, NS_PLAIN, COMPLETE) for it in folders)


def blocked_from_outside(store: Store, reader: NodeKey) -> set[WorknodeId]:
    """Return the items that something blocks which the restricted member *reader* cannot read."""
    lists = (to_json(cell.value) for cell in _cells(store, reader, BLOCKED))
    texts = (text for listed in lists if isinstance(listed, list) for text in listed)
    return {item for text in texts if (item := id_bytes(str(text)))}
