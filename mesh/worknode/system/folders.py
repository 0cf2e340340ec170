"""
System folders below the root, for agents, messages, alerts and the like.

Each has a shared origin key, so there is exactly one, whichever node creates it first.
"""

from __future__ import annotations

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from capability.ops import NS_PLAIN
from mesh.core.writes import Create, SetRegister, Write
from mesh.worknode.state.store import Store

#: The folder that contains alerts.
ALERTS = "alerts"


def folder_named(store: Store, name: str) -> WorknodeId:
    """Return the id of the top-level system folder *name*, whether or not it exists yet."""
    return worknode_id(store.root, CLASS_SHARED, name.encode())


def folder_writes(store: Store, name: str) -> list[Write]:
    """Return the writes that create the top-level system folder *name*; none if it exists."""
    folder = folder_named(store, name)
    if store.exists(folder):
        return []
    return [
        Create(store.root, "folder", shared_key=name.encode()),
        SetRegister(folder, NS_PLAIN, "title", name),
    ]
