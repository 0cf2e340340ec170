"""
Which node sends an alert that every node raises.

All nodes find the same cause in their replicas. If several have the same webhook or mailbox, only
the responsive one with the lowest key sends to it. Each lists digests of its own in its profile,
since an address may be a secret.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from capability.ids import NodeKey, digest
from mesh.features.agents.registry import profile_field, profile_writes
from mesh.features.monitoring.channels import MAIL, WEB
from mesh.node.node import Node

_FIELD: Final = "_alert_channels"
_DOMAIN: Final = b"worknode-mesh alert channel"


def _name(node: Node, channel: str) -> str:
    return digest(_DOMAIN, node.replica.mesh_id + channel.encode(errors="replace")).hex()[:8]


async def publish(node: Node, channels: Iterable[str]) -> None:
    """List this node's webhooks and mailboxes in its profile, if they have changed."""
    await node.settled()
    names = sorted({_name(node, one) for one in channels if one.startswith((MAIL, *WEB))})
    if names != (profile_field(node.replica, node.node_key, _FIELD) or []):
        await node.submit(profile_writes(node.replica, _FIELD, names or None, node_name=node.name))


def is_sender(node: Node, channel: str) -> bool:
    """Return whether this node is the one to send such alerts to *channel*."""
    name = _name(node, channel)

    def has_channel(key: NodeKey) -> bool:
        names = profile_field(node.replica, key, _FIELD)
        return isinstance(names, list) and name in names

    others = (key for key in node.beats.alive(node.now()) if key < node.node_key)
    return not any(map(has_channel, others))
