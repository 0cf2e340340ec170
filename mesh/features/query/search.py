"""Text search in a part of the tree; see `mesh.features.index.text`."""

from __future__ import annotations

from collections.abc import Iterator

from capability.ids import TRASH, WorknodeId
from mesh.features.index import text as text_index
from mesh.features.index.service import current_index
from mesh.features.index.subtrees import Where, inside
from mesh.operations.context import Context
from mesh.worknode.resolve import resolve


async def search(
    context: Context, text: str, where: Where, *, under: str | None, archived: bool, astray: bool
) -> Iterator[WorknodeId]:
    """Return the items that contain *text* in the selected part of the tree, best match first."""
    index, replica = await current_index(context.node), context.node.replica
    if astray:
        orphans = frozenset(context.node.astray.find())
        return await text_index.search(index, text, lambda match, _: match in orphans, where)
    top = TRASH if archived else replica.store.root
    is_inside = inside(replica.store, resolve(replica, under) if under else top)
    return await text_index.search(index, text, lambda _, parent: is_inside(parent), where)
