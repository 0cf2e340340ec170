"""
System folders, for agents, messages, alerts and the like.

They lie below the root. A restricted member cannot write there, so each subtree that has been
granted has the same folders below its `_mesh`. Each has a shared origin key, so there is exactly
one, whichever node creates it first.
"""

from __future__ import annotations

from typing import Final

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from capability.ops import NS_PLAIN
from crdt.memo import memoized
from mesh.core.writes import Create, SetRegister, Write
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import Store

ALERTS: Final = "alerts"
EVENTS: Final = "events"
#: The folder that contains a subtree's system folders. No key of a user is invalid UTF-8.
_BASE_KEY: Final = b"\xffsystem"
_BASE_TITLE: Final = "_mesh"
_RECORD_DEPTH: Final = 2
#: Cached ids, since each claim and each listing names the same folders. A guess.
_IDS_MAX: Final = 1_024


def base_of(root: WorknodeId, scope: WorknodeId) -> WorknodeId:
    """Return the parent of the system folders of the subtree *scope*."""
    return root if scope == root else worknode_id(scope, CLASS_SHARED, _BASE_KEY)


@memoized(_IDS_MAX)
def folder_id(root: WorknodeId, name: str, scope: WorknodeId) -> WorknodeId:
    return worknode_id(base_of(root, scope), CLASS_SHARED, name.encode())


def folder_named(store: Store, name: str, scope: WorknodeId | None = None) -> WorknodeId:
    """Return the id of a system folder of *scope*, by default the root's, even if not created."""
    return folder_id(store.root, name, scope or store.root)


def folder_writes(store: Store, name: str, scope: WorknodeId | None = None) -> list[Write]:
    """Return the writes that create what `folder_named` names; none if it exists."""
    scope = scope or store.root
    base = base_of(store.root, scope)
    writes: list[Write] = []
    if not store.exists(base):
        writes.append(Create(scope, "folder", shared_key=_BASE_KEY))
        writes.append(SetRegister(base, NS_PLAIN, "title", _BASE_TITLE))
    if not store.exists(folder := folder_named(store, name, scope)):
        writes.append(Create(base, "folder", shared_key=name.encode()))
        writes.append(SetRegister(folder, NS_PLAIN, "title", name))
    return writes


def folders_named(store: Store, name: str) -> dict[WorknodeId, WorknodeId]:
    """Map each system folder *name* that exists to its subtree. Cost: O(granted subtrees)."""
    scopes = (store.root, *sorted(store.scopes.subtrees - {store.root}))
    found = ((folder_named(store, name, scope), scope) for scope in scopes)
    return {folder: scope for folder, scope in found if store.exists(folder)}


def items_in(store: Store, name: str) -> list[WorknodeId]:
    """Return the children of all system folders *name*, each folder's in their order."""
    return [item for folder in folders_named(store, name) for item in store.siblings(folder)]


def scope_of_folder(store: Store, folder: WorknodeId | None, name: str) -> WorknodeId | None:
    """Return the subtree whose system folder *name* is *folder*; None for any other item."""
    if folder == folder_id(store.root, name, store.root):
        return store.root
    if folder is None or not store.scopes.has_subtrees:
        return None
    base = store.parent(folder)
    origin = None if base is None else store.origins.get(base)
    is_system = origin is not None and folder == folder_id(store.root, name, origin.parent)
    return origin.parent if origin is not None and is_system else None


def is_in_base(store: Store, item: WorknodeId) -> bool:
    """Whether *item* is a subtree's `_mesh`, one of the folders in that, or a record in those."""
    creation = store.creation(item)
    # A restricted member must not be able to hide a task there.
    if creation is None or creation[1].kind in CLAIMABLE:
        return False
    for _ in range(_RECORD_DEPTH + 1):
        if (origin := store.origins.get(item)) is None:
            return False
        if origin.key == _BASE_KEY:
            return True
        item = origin.parent
    return False


def is_created_in(store: Store, item: WorknodeId, scope: WorknodeId) -> bool:
    """Whether a grant on *scope* covers *item*. A subtree's folders may concern only such items."""
    return scope == store.root or store.authorization_origins().is_within(item, (scope,))
