"""What a member reads, and the conditions under which a grant can restrict that."""

from __future__ import annotations

from capability.bodies import READS_SCOPES
from capability.ids import NodeKey, WorknodeId
from capability.limits import LABELS_MAX
from capability.permissions import READ
from capability.readers import Path
from capability.values import Value
from mesh.core.errors import Precondition
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.replica.write.borders import Crossed, Crossing, crossed
from mesh.worknode.lookup.names import path_of, short_id
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import id_text

type Caveats = tuple[tuple[int, Value], ...]


def restricted(perms: int, caveats: Caveats) -> tuple[int, Caveats]:
    """Return the permissions and caveats of a grant whose holder reads only its scopes."""
    return perms & ~READ, (*caveats, READS_SCOPES)


def origin_path(store: Store, item: WorknodeId) -> Path:
    """Return the items from a child of the root down to *item*, as they were created."""
    path = []
    while (origin := store.origins.get(item)) is not None and item != store.root:
        path.append(item)
        item = origin.parent
    return tuple(reversed(path))


def subtrees_read_by(context: Context, member: NodeKey) -> list[str]:
    """Return the paths of a member's subtrees. One that this node cannot read is named by id."""
    replica = context.node.replica
    store = replica.store
    if not replica.entry_store.ledger.links.has_restricted:
        return ["/"]
    subtrees = replica.entry_store.readers.of(member, context.node.now().wall_ms)
    if store.root in subtrees:
        return ["/"]
    return [path_of(replica, it) if store.exists(it) else id_text(it) for it in subtrees]


def require_border(replica: Replica, subtree: WorknodeId, *, otherwise: str) -> None:
    """Raise unless keys can open exactly *subtree*. *otherwise* names the caller's other way."""
    path = origin_path(replica.store, subtree)
    name = path_of(replica, subtree)
    if len(path) > LABELS_MAX:
        raise Precondition(
            f"reading cannot be restricted to an item that is {len(path)} levels deep; the limit "
            f"is {LABELS_MAX}",
            hint=f"choose an item above it, or {otherwise}",
        )
    if found := list(crossed(replica.store, path)):
        more = f", and so were {len(found) - 1} more items" if found[1:] else ""
        raise Precondition(
            f"reading cannot be restricted to {name}: {describe_move(replica, found[0])}{more}",
            hint=f"{undoing(replica, found[0])}; or use a new project, or {otherwise}",
        )


def describe_move(replica: Replica, found: Crossed) -> str:
    where = {
        Crossing.OUT: "out of it",
        Crossing.IN: "into it",
        Crossing.AROUND: "from where it was created",
    }
    item = f"{path_of(replica, found.item)} ({short_id(replica, found.item)})"
    return f"{item} was moved {where[found.crossing]}"


def undoing(replica: Replica, found: Crossed) -> str:
    origin = "/" if found.origin == replica.store.root else short_id(replica, found.origin)
    return f"move it back: mesh move {short_id(replica, found.item)} --under {origin}"
