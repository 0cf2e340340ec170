"""
The mesh's own folders below the root: for agents, messages, alerts and the like.

Each has a key that all nodes know, so that there is one of each, whoever needs it first.
"""

from __future__ import annotations

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from capability.ops import NS_PLAIN
from mesh.core.writes import Create, SetRegister, Write
from mesh.worknode.store import Store

#: The folder that contains alerts.
ALERTS = "alerts"


def folder_named(store: Store, name: str) -> WorknodeId:
    """The folder of this name, whether it exists or not."""
    return worknode_id(store.root, CLASS_SHARED, name.encode())


def folder_writes(store: Store, name: str) -> list[Write]:
    """What makes it; nothing if it is there."""
    place = folder_named(store, name)
    if store.exists(place):
        return []
    return [
        Create(store.root, "folder", shared_key=name.encode()),
        SetRegister(place, NS_PLAIN, "title", name),
    ]
