"""The voters of a subtree, a majority of whom decide its exclusive claims and consensus fields."""

from __future__ import annotations

from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_CONFIG, NS_PLAIN
from capability.values import TAG_LIST, Value
from mesh.worknode.state.store import Store

#: The register of a swarm or the root that lists them.
FIELD: Final = "voters"
_CELL: Final = (NS_CONFIG, FIELD)
#: The register that names the node whose claim on an exclusive task a revocation has voided. It is
#: written together with a question to a person, and cleared by the next claim.
VOID_HOLDER: Final = "_void_holder"


def void_holder(store: Store, task: WorknodeId) -> Value:
    return store.value(task, NS_PLAIN, VOID_HOLDER)


def nearest_voters(store: Store, node: WorknodeId) -> tuple[WorknodeId, tuple[NodeKey, ...]]:
    """Return the nearest item at or above *node* that lists voters, and their keys."""
    ancestor: WorknodeId | None = node
    while ancestor is not None:
        keys = voters_at(store, ancestor)
        if keys:
            return ancestor, keys
        ancestor = store.parent(ancestor)
    return store.root, ()


def voters_at(store: Store, node: WorknodeId) -> tuple[NodeKey, ...]:
    """Return the voters that *node* itself lists, not an ancestor."""
    return keys_of(store.value(node, *_CELL))


def keys_of(value: Value) -> tuple[NodeKey, ...]:
    """Decode a `voters` setting into sorted public keys."""
    items = value[1:] if isinstance(value, tuple) and value[0] == TAG_LIST else ()
    return tuple(sorted(NodeKey(key) for key in items if isinstance(key, bytes)))
