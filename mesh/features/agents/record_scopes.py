"""
Where a node stores records: in the system folders of the root, or of a granted subtree.

Its own records go where its profile is. A record about an item goes into the subtree of the
restricted members who work on that item.
"""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from capability.member_scopes import RECORDING
from capability.ops import NS_PLAIN, NS_SELF
from capability.permissions import CLAIM, WRITE
from crdt.cells import SET, DotCell, RegisterCell
from mesh.core.errors import Denied
from mesh.core.version import release_of
from mesh.core.writes import AddToSet, Create, SetRegister, Write
from mesh.features.agents.authority import permission_filter
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.worknode.lookup.names import path_of
from mesh.worknode.state.store import Store
from mesh.worknode.system.folders import folder_named, folder_writes, is_created_in
from mesh.worknode.system.node_profile import (
    FOLDER,
    MOVED,
    NO_SESSION,
    PARTS,
    QUOTING,
    own_scope,
    profile_id,
    record_id,
)

#: The first release whose nodes read the system folders of subtrees.
_WITH_SUBTREE_FOLDERS: Final = (0, 13)


def scope_for(context: Context, about: WorknodeId | None) -> WorknodeId:
    """
    Return the subtree whose system folders get the caller's record about an item, or about none.

    Raises:
        Denied: The node is restricted, and the item is outside its subtrees.
    """
    node = context.node
    store = node.replica.store
    own = own_scope(store, node.node_key)
    if about is None or not store.scopes.has_subtrees:
        return own
    if own == store.root and _has_older_peer(node):
        return own
    may_record = permission_filter(context, RECORDING)
    restricted = _restricted_scopes(store)
    item = about
    while (origin := store.origins.get(item)) is not None:
        if item in restricted and may_record(item):
            return item
        item = origin.parent
    if not is_created_in(store, about, own):
        path = path_of(node.replica, about)
        hint = node.replica.writer.session_grants.grant_hint(about)
        raise Denied.of_grants(
            f"permission denied: {path} is outside this node's subtree", hint=hint
        )
    return own


def _has_older_peer(node: Node) -> bool:
    return any(release_of(it.version) < _WITH_SUBTREE_FOLDERS for it in node.hellos().values())


def _restricted_scopes(store: Store) -> set[WorknodeId]:
    """Return the subtrees of the members and tickets that have never had the whole mesh."""
    held = store.scopes.by_holder.values()
    return {scope for scopes in held if store.root not in scopes for scope in scopes}


async def move_profile(node: Node) -> None:
    """Move this node's profile if it has gained a subtree around it, or lost the profile's own."""
    store = node.replica.store
    scopes = store.scopes.by_holder.get(node.node_key, ())
    if len(scopes) < 2:
        return
    context = Context(node, is_running=True)
    present = own_scope(store, node.node_key)
    # Prefer a grant that covers both a task's writes and its agent's, since they share an entry.
    rights = (permission_filter(context, it) for it in (RECORDING | CLAIM | WRITE, RECORDING))
    around = [it for it in reversed(store.ancestors(present)) if it in scopes]
    usable = [it for may in rights for it in (*around, present, *scopes) if may(it)]
    best = next(filter(store.is_in_tree, usable), present)
    if best != present:
        await node.submit(_move_writes(node, best))


def record_writes(node: Node, scope: WorknodeId) -> list[Write]:
    """Return the writes that create this node's record in the subtree *scope*, if it has none."""
    store = node.replica.store
    record = record_id(store, scope, node.node_key, NO_SESSION)
    if store.exists(record):
        return []
    return [
        *folder_writes(store, FOLDER, scope),
        Create(folder_named(store, FOLDER, scope), "agent", nonce=NO_SESSION),
        SetRegister(record, NS_PLAIN, "title", node.name),
    ]


def _move_writes(node: Node, scope: WorknodeId) -> list[Write]:
    """The fields that may quote another subtree stay behind. Their services write them again."""
    store = node.replica.store
    new = record_id(store, scope, node.node_key, NO_SESSION)
    writes = record_writes(node, scope)
    left = {MOVED, PARTS, *QUOTING}
    writes += (
        SetRegister(new, NS_SELF, it, None) for it in sorted(left) if store.value(new, NS_SELF, it)
    )
    old = store.worknodes.get(profile_id(store, node.node_key))
    for (ns, name, type_code), cell in sorted(old.cells.items() if old else ()):
        if ns == NS_SELF and name not in left and isinstance(cell, RegisterCell):
            writes.append(SetRegister(new, ns, name, cell.value))
        elif ns == NS_SELF and type_code == SET and isinstance(cell, DotCell):
            writes += (AddToSet(new, ns, name, member) for _, member in cell.dots.values())
    writes.append(SetRegister(new, NS_PLAIN, "title", node.name))
    return [*writes, SetRegister(new, NS_SELF, MOVED, node.now().wall_ms)]
