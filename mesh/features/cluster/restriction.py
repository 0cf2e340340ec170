"""Restricted invitations. The first one encrypts the mesh, which only its keeper can do."""

from __future__ import annotations

from capability.ids import WorknodeId
from mesh.core.errors import Denied, Precondition
from mesh.features.access.reading import require_border
from mesh.features.agents.approvers import keeper_name
from mesh.features.pruning import conversion
from mesh.features.pruning.progress import with_progress
from mesh.operations.context import Context
from mesh.replica.rights import reads_all

_READS_ALL = "pass --reads-all to let the machine read the whole mesh"


def restricts(context: Context, under: WorknodeId, *, wants_all: bool) -> bool:
    """Return whether a ticket for *under* restricts reading. Raise if it cannot be issued here."""
    node = context.node
    replica = node.replica
    if wants_all and not reads_all(replica, node.node_key, node.now().wall_ms):
        raise Denied(
            "this node reads only some subtrees, so it cannot let another machine read everything",
            hint="omit --reads-all, or invite from a member that reads everything",
        )
    if wants_all or under == replica.store.root:
        return False
    require_border(replica, under, otherwise=_READS_ALL)
    is_keeper = replica.entry_store.ledger.is_keeper(node.node_key)
    if not (is_keeper or conversion.is_converted(replica)):
        raise Precondition(
            "the first invitation for one subtree encrypts the mesh, which only its keeper can do",
            hint=f"run this command on {keeper_name(context)}, or {_READS_ALL}",
        )
    return True


async def encrypt_mesh(context: Context) -> bool:
    """Convert a plain mesh, and report the progress. Return whether it was plain."""
    node = context.node
    if conversion.is_converted(node.replica):
        return False
    await with_progress(
        context, conversion.convert(node), "preparing to encrypt the mesh", "encrypting the mesh"
    )
    return True
