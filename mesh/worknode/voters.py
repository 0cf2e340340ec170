"""The voters of a subtree, a majority of whom decide its exclusive claims and consensus fields."""

from __future__ import annotations

from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_CONFIG
from capability.values import TAG_LIST, Value
from crdt.cells import REGISTER, CellKey, RegisterCell
from mesh.worknode.store import Store

#: The register of a swarm or the root that lists them.
FIELD: Final = "voters"
_CELL: Final[CellKey] = (NS_CONFIG, FIELD, REGISTER)


def named(store: Store, node: WorknodeId) -> tuple[WorknodeId, tuple[NodeKey, ...]]:
    """Return the nearest Worknode at or above *node* that lists voters, and their keys."""
    place: WorknodeId | None = node
    while place is not None:
        keys = named_at(store, place)
        if keys:
            return place, keys
        place = store.parent(place)
    return store.root, ()


def named_at(store: Store, place: WorknodeId) -> tuple[NodeKey, ...]:
    """Return the voters that *place* itself lists."""
    record = store.worknodes.get(place)
    cell = None if record is None else record.cells.get(_CELL)
    return keys_of(cell.value) if isinstance(cell, RegisterCell) else ()


def keys_of(value: Value) -> tuple[NodeKey, ...]:
    """Decode the keys in the register."""
    listed = value[1:] if isinstance(value, tuple) and value[0] == TAG_LIST else ()
    return tuple(sorted(NodeKey(key) for key in listed if isinstance(key, bytes)))
