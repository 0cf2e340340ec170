"""Whether this node may lack what other machines have done, so that a view can say so."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, Literal, TypedDict

from capability.entry import LANE_DATA
from capability.ids import NodeKey
from crdt.hlc import milliseconds
from mesh.gossip.limits import IDLE_COMPARE_MS
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.replica.transient import current_members
from mesh.worknode.syntax.text import iso

#: A link without a comparison for this long is dead, as after a laptop's sleep. A guess.
_SILENT_MS: Final = 20 * IDLE_COMPARE_MS

Code = Literal["stopped", "catching_up", "cut_off"]
_TEXTS: Final[dict[Code, tuple[str, str]]] = {
    "stopped": ("this node is not running", "mesh up, then mesh sync --wait"),
    "catching_up": ("this node has not caught up with its peers", "mesh sync --wait"),
    "cut_off": ("this node reaches no other machine", "see why: mesh peers"),
}


class Staleness(TypedDict):
    """Why a view may be out of date. `as_of` is the time of its latest news from elsewhere."""

    code: Code
    message: str
    hint: str
    as_of: str | None


def staleness(context: Context) -> Staleness | None:
    """Return None if this node is up to date, as a mesh's only machine is. Cost: O(members)."""
    node = context.node
    others = set(current_members(node.replica, node.peer_names())) - {node.node_key}
    code = _cause(context) if others else None
    if code is None:
        return None
    cause, hint = _TEXTS[code]
    message = f"{cause}, so this view may be out of date"
    return Staleness(code=code, message=message, hint=hint, as_of=_last_news(node, others))


def _cause(context: Context) -> Code | None:
    if not context.is_running:
        return "stopped"
    node = context.node
    recent_ms = node.now().wall_ms - _SILENT_MS
    links = [it for it in node.link_syncs() if it.compared_ms is None or it.compared_ms > recent_ms]
    if not links:
        return "cut_off"
    return None if all(link.has_caught_up for link in links) else "catching_up"


def _last_news(node: Node, others: Collection[NodeKey]) -> str | None:
    replica = node.replica
    stamps = []
    for member in others:
        seq = replica.port.row(member, LANE_DATA).seq
        if seq and (signed := replica.port.header_at(member, LANE_DATA, seq)):
            stamps.append(milliseconds(signed.header.hlc))
    if not stamps:
        # Only a fallback: a link that has died during a sleep counts as seen until the waking.
        stamps = [peer.last_seen_ms for peer in node.known_peers() if peer.last_seen_ms]
    return iso(max(stamps)) if stamps else None
