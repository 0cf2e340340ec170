"""
Which node sends to a webhook or mailbox that several have.

Each node lists digests of its own in its profile, since an address may be a secret. The responsive
nodes with the same digest are ranked by their keys. A topic of notices, or of alerts that not every
release raises, has a digest of its own. So a node that has the channel but does not send that topic
has no rank in it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from capability.ids import NodeKey, digest
from mesh.features.agents.registry import profile_field, profile_writes
from mesh.features.monitoring.channels import is_remote
from mesh.node.node import Node
from mesh.replica.rights import reads_all

_FIELD: Final = "_alert_channels"
#: Stands for the channels of a node that has only local ones. It equals no digest.
_LOCAL: Final = "local"
_DOMAIN: Final = b"worknode-mesh alert channel"


def channel_digest(node: Node, channel: str, topic: str = "") -> str:
    address = f"{topic} {channel}" if topic else channel
    return digest(_DOMAIN, node.replica.mesh_id + address.encode(errors="replace")).hex()[:8]


async def publish_channels(node: Node, channels: Iterable[str], topics: Iterable[str] = ()) -> None:
    """List this node's webhooks and mailboxes in its profile, if they have changed."""
    await node.settled()
    channels = list(channels)
    remote = list(filter(is_remote, channels))
    names = sorted({channel_digest(node, one, topic) for topic in ("", *topics) for one in remote})
    if channels and not remote:
        names = [_LOCAL]
    if names != (profile_field(node.replica, node.node_key, _FIELD) or []):
        await node.submit(profile_writes(node.replica, _FIELD, names or None, node_name=node.name))


def has_any_channel(node: Node, member: NodeKey) -> bool:
    """Whether *member* has listed any alert channel in its profile."""
    return bool(profile_field(node.replica, member, _FIELD))


def sender_rank(node: Node, channel: str, topic: str = "") -> int:
    """
    Count the responsive nodes that come before this one in sending to *channel*.

    A node that has not listed the channel, as one that may only read cannot, comes after them all.
    A restricted member comes before nobody, since it would tell only of its subtrees.
    """
    name = channel_digest(node, channel, topic)

    def has_channel(key: NodeKey) -> bool:
        names = profile_field(node.replica, key, _FIELD)
        return isinstance(names, list) and name in names

    is_listed = has_channel(node.node_key)
    now = node.now()
    readers = (key for key in node.beats.alive(now) if reads_all(node.replica, key, now.wall_ms))
    others = (key for key in readers if key != node.node_key)
    return sum(has_channel(key) for key in others if key < node.node_key or not is_listed)


def is_sender(node: Node, channel: str, topic: str = "") -> bool:
    """Return whether this node is the one to send *channel* an alert that every node raises."""
    return sender_rank(node, channel, topic) == 0
