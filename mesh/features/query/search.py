"""Text search over the node's index (`mesh.worknode.search_index`)."""

from __future__ import annotations

from collections.abc import Iterator

from capability.ids import TRASH, WorknodeId
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.names import above
from mesh.worknode.resolve import resolve
from mesh.worknode.search_index import SearchIndex


def catalogue(node: Node) -> SearchIndex:
    """Return the node's search index without refreshing it, for looking up single rows."""
    found = node.services.find(SearchIndex)
    if found is None or found.store is not node.replica.store:
        found = node.services.add(SearchIndex(node.replica.store))
    return found


async def refreshed(node: Node, turns: TimeSlices | None = None) -> SearchIndex:
    """Return the search index after bringing it up to date with the store."""
    found, turns = catalogue(node), turns or TimeSlices(node)
    for _ in found.refresh(node.replica):
        await turns.next()
    # A commit that failed in the meantime has replaced the store.
    return found if found.store is node.replica.store else await refreshed(node, turns)


async def search(
    context: Context, text: str, *, under: str | None, archived: bool, astray: bool
) -> Iterator[WorknodeId]:
    """Return the Worknodes that contain *text* in the selected part of the tree, best first."""
    hits = (await refreshed(context.node)).search(text)
    replica = context.node.replica
    store = replica.store
    if astray:
        orphans = frozenset(context.node.astray.find())
        return (hit for hit in hits if hit in orphans)
    top = TRASH if archived else store.root
    if under:
        top = resolve(replica, under)
    return (hit for hit in hits if store.exists(hit) and top in above(store, hit))
