"""Revoked members that still have access, or still count as voters."""

from __future__ import annotations

from collections.abc import Iterator

from capability.ids import NodeKey
from crdt.classes import define, field
from mesh.core.waits import new_wait
from mesh.engine.hello import is_member
from mesh.features.access.removal import leftovers, staying_members
from mesh.features.agents.principals import display_name
from mesh.features.reporting.waiting.waits import Found
from mesh.operations.context import Context
from mesh.worknode.lookup.names import is_archived, path_of, short_id
from mesh.worknode.system.voters import voters_at


@define
class _Cache:
    """Results that stay valid while the digest of the authority lanes equals `root`."""

    root: bytes = b""
    leftovers: set[NodeKey] = field(factory=set)
    has_revocations: bool = False


def _cache(context: Context) -> _Cache:
    replica = context.node.replica
    cache = context.services.get(_Cache)
    if (root := replica.port.roots()[0]) != cache.root:
        ledger = replica.entry_store.ledger
        cache.root = root
        cache.has_revocations = any(act.cut or act.rotate for act in ledger.links.acts.values())
        cache.leftovers = leftovers(ledger) if cache.has_revocations else set()
    return cache


def still_members(context: Context) -> Iterator[Found]:
    """Yield a cause for each member that an added grant keeps in after a revocation."""
    if not context.can_see(context.node.replica.store.root):
        return
    for member in staying_members(context, _cache(context).leftovers):
        name = display_name(context, NodeKey(bytes.fromhex(member["node_id"])))
        message = f"{name} is still a member, although it or its inviter was revoked"
        yield Found(new_wait("still_member", message, member["hint"]), member["node_id"])


def revoked_voters(context: Context) -> Iterator[str]:
    """Yield a warning for each voter that is no member. Cost: O(open items) after a revocation."""
    node = context.node
    replica = node.replica
    store = replica.store
    if not _cache(context).has_revocations:
        return
    for item in dict.fromkeys((store.root, *store.unfinished())):
        row = node.tasks.indexed_row(item)
        if row is not None and row.is_task and not store.tree.family(item):
            continue
        gone = [key for key in voters_at(store, item) if not is_member(replica, key, node.now())]
        if not gone or not context.can_see(item) or is_archived(store, item):
            continue
        under = "" if item == store.root else f" --under {short_id(replica, item)}"
        for key in gone:
            yield (
                f"{display_name(context, key)} is no longer a member, but still counts towards the "
                f"quorum of {path_of(replica, item)}; remove it: "
                f"mesh voters remove {key.hex()[:8]}{under}"
            )
