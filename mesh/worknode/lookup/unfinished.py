"""Subtree walks that skip finished tasks, files and results, which are not in memory."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from capability.ids import WorknodeId
from crdt.cells import dot_entry, dot_index
from mesh.worknode.lookup.names import ancestors_of
from mesh.worknode.state.store import Store


def unfinished_below(store: Store, root: WorknodeId) -> Iterator[WorknodeId]:
    """
    Yield the descendants of *root* in no particular order; finished tasks may be left out.

    Cost: O(all unfinished items in the tree).
    """
    return (n for n in store.unfinished() if root in ancestors_of(store, n) and store.exists(n))


def find_below(
    store: Store, root: WorknodeId, is_wanted: Callable[[WorknodeId], bool]
) -> list[WorknodeId]:
    """
    Return the descendants of *root* that pass *is_wanted*, in depth-first order.

    Finished tasks may be left out.
    """

    def path(node: WorknodeId) -> list[bytes]:
        return [sibling_key(store, step) for step in (node, *ancestors_of(store, node))][::-1]

    return sorted(set(filter(is_wanted, unfinished_below(store, root))), key=path)


def sibling_key(store: Store, node: WorknodeId) -> bytes:
    """Return bytes that sort an item among its siblings: by position, then by creation."""
    position = store.position(node).replace(b"\0", b"\0\1") + b"\0\0"
    if (creation := store.creation(node)) is None:
        return position + bytes(8) + node
    dot = creation[0]
    hlc = creation[1].hlc
    author, seq, _ = store.order(dot_entry(dot))
    # The ids are truncated to save space. They only break ties between equal timestamps.
    order = author[:6] + seq.to_bytes(5) + dot_index(dot).to_bytes(2)
    return position + hlc.to_bytes(8) + order + node[:4]
