"""Why a trigger has stopped firing by itself, and the warnings that name such triggers."""

from __future__ import annotations

from typing import Final

from capability.ids import TRASH
from capability.ops import NS_PLAIN
from capability.permissions import CREATE, WRITE
from crdt.hlc import milliseconds
from mesh.features.access.rights import has_lost_permission
from mesh.features.index.items import State
from mesh.features.index.service import lagging_index
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.triggers.trigger import KIND, Trigger, defining_entries, read_trigger
from mesh.worknode.names import ancestors_of, short_id
from mesh.worknode.reading import Readable, read_fields

#: When the token expires with which a trigger was last changed.
TOKEN_EXPIRY: Final = "_token_expires_ms"  # noqa: S105 - a field name
_TRIGGERS: Final = f"SELECT id FROM item WHERE state = {State.OTHER} AND kind = ?"  # noqa: S608


async def suspension_warnings(context: Context) -> list[str]:
    """Name each suspended trigger, with the cause and the next step."""
    # Probes call this often, so it leaves the latest changes to the index's service.
    index = await lagging_index(context.node, history=False)
    replica = context.node.replica
    texts = []
    for (item,) in index.rows(_TRIGGERS, KIND) if index else ():
        trigger = read_trigger(replica, item) if context.can_see(item) else None
        if trigger is not None and (why := why_suspended(context.node, trigger)):
            noun = "schedule" if trigger.type == "cron" else "trigger"
            texts.append(f"the {noun} {trigger.title!r:.60} is {why} {short_id(replica, item)}")
    return texts


def why_suspended(node: Node, trigger: Trigger) -> str | None:
    """Explain why a trigger is suspended until resumed; None if it may fire."""
    replica = node.replica
    expires_ms = read_fields(replica, trigger.node).register(NS_PLAIN, TOKEN_EXPIRY)
    is_mine = bool(trigger.program) and trigger.owner == node.node_key
    # Every member can write the token's expiry, so a spawn trigger ends only by being paused.
    if not trigger.program and type(expires_ms) is int and expires_ms <= node.now().wall_ms:
        cause = "the token that set it has expired"
    elif has_lost_grant(node, trigger):
        cause = "the grant of the member that set it has ended"
    elif is_mine and any(
        replica.table.authors[entry] != node.node_key
        for entry in defining_entries(replica, trigger.node)
    ):
        cause = "another member has changed it"
    elif is_mine and _was_archived(replica, trigger):
        cause = "it has been archived since it was set"
    else:
        return None
    return f"suspended: {cause}; to take it over: mesh trigger resume"


def has_lost_grant(node: Node, trigger: Trigger) -> bool:
    entry = defining_entries(node.replica, trigger.node)[-1]
    at_ms = node.now().wall_ms
    return has_lost_permission(node.replica, entry, trigger.place, CREATE | WRITE, at_ms=at_ms)


def _was_archived(replica: Readable, trigger: Trigger) -> bool:
    """
    Whether a trigger or an ancestor was archived since the trigger was last changed.

    It must not start running again merely because it is restored from the archive.
    """
    store = replica.store
    lineage = {trigger.node, trigger.place, *ancestors_of(store, trigger.node)}
    records = (store.worknodes.get(worknode_id) for worknode_id in lineage)
    return any(
        move.parent == TRASH and milliseconds(move.key[0]) >= trigger.since_ms
        for record in records
        if record is not None
        for move in record.moves.values()
    )
