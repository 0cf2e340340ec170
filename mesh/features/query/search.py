"""Finding Worknodes by their words: `mesh.worknode.search_index`, for the caller of an operation."""

from __future__ import annotations

import weakref
from collections.abc import Iterator
from typing import Any, Final

from capability.ids import TRASH
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.timeslice import Turns
from mesh.worknode.names import above
from mesh.worknode.resolve import resolve
from mesh.worknode.search_index import Catalogue

_KNOWN: Final[weakref.WeakKeyDictionary[Node, Catalogue]] = weakref.WeakKeyDictionary()


def catalogue(node: Node) -> Catalogue:
    """What *node* lists, to be asked for a line at once."""
    found = _KNOWN.get(node)
    if found is None or found.store is not node.replica.store:
        found = _KNOWN[node] = Catalogue(node.replica.store)
    return found


async def refreshed(node: Node, turns: Turns | None = None) -> Catalogue:
    """The catalogue with all that is held now, to be searched."""
    found, turns = catalogue(node), turns or Turns(node)
    for _ in found.refresh(node.replica):
        await turns.next()
    # A commit that failed meanwhile puts another store in its place.
    return found if found.store is node.replica.store else await refreshed(node, turns)


async def search(context: Context, given: dict[str, Any]) -> Iterator[bytes]:
    """Those that have the text and stand where the caller looks, best first."""
    found = (await refreshed(context.node)).search(given["text"])
    replica = context.node.replica
    store = replica.store
    if given["astray"]:
        astray = frozenset(context.node.astray.find())
        return (node for node in found if node in astray)
    under = TRASH if given["archived"] else store.root
    if given["under"]:
        under = resolve(replica, given["under"])
    return (node for node in found if store.exists(node) and under in above(store, node))
