"""Loading a replica from what it has stored."""

from __future__ import annotations

from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.load import load_entry_store
from tests.mesh.replica.world import Node


def loaded(node: Node) -> EntryStore:
    """Load the state that a restart would find on the disk of *node*."""
    replica = node.replica
    return load_entry_store(
        *(node.store,), mesh_id=replica.mesh_id, author=b"", wall_ms=node.now.wall_ms, rules=1
    )
