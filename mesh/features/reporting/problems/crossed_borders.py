"""Moves across a restricted member's border, made by a node that had not heard of its grant."""

from __future__ import annotations

from collections.abc import Iterator

from mesh.core.waits import new_wait
from mesh.features.access.reading import describe_move, undoing
from mesh.features.reporting.waiting.waits import Found
from mesh.operations.context import Context
from mesh.replica.rights import reads_all
from mesh.replica.write.borders import Crossing, borders, crossed
from mesh.worknode.lookup.names import path_of
from mesh.worknode.syntax.text import id_text

_EFFECTS = {
    Crossing.OUT: "still reads that item",
    Crossing.IN: "cannot read that item",
    Crossing.AROUND: "does not see its new place",
}


def crossed_borders(context: Context) -> Iterator[Found]:
    """Yield a cause for each subtree whose border is crossed. Only a full reader can tell."""
    node = context.node
    replica = node.replica
    if not replica.entry_store.ledger.links.has_restricted:
        return
    now_ms = node.now().wall_ms
    if not (reads_all(replica, node.node_key, now_ms) and context.can_see(replica.store.root)):
        return
    for path, reader in borders(replica.entry_store, now_ms).items():
        if (found := next(crossed(replica.store, path), None)) is not None:
            message = (
                f"{reader} has {path_of(replica, path[-1])}, but {describe_move(replica, found)}, "
                f"so it {_EFFECTS[found.crossing]}"
            )
            wait = new_wait("crossed_border", message, undoing(replica, found))
            yield Found(wait, id_text(found.item))
