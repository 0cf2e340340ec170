"""The JSON document in which a node reports on itself and its peers."""

from __future__ import annotations

from typing import TypedDict, cast

from mesh.node.node import Node
from mesh.worknode.node_profile import MemberRef


class PeerStatus(MemberRef):
    """A known peer; values that have not been measured are None."""

    address: str | None
    state: str
    region: str | None
    rtt_ms: float | None
    in_sync: bool | None
    last_heard_s: float | None


class ClockStatus(TypedDict):
    """
    Clock health: the median offset of the peers' clocks from this node's (`skew_ms`).

    `ahead_ms` is how far the hybrid logical clock is ahead of this node's wall clock.
    """

    skew_ms: int | None
    ahead_ms: int


class Goodbye(TypedDict):
    """The reason that a peer gave for closing its connection to this node."""

    node_id: str
    code: int
    text: str


class NodeStatus(TypedDict):
    """A node's status report as JSON; only the keys that request handlers read are declared."""

    node_id: str
    running: bool
    listen: list[str]
    mdns: str
    writing: str
    clock: ClockStatus
    peers: list[PeerStatus]
    goodbyes: list[Goodbye]
    members: int
    entries: int
    worknodes: int
    deferred: int
    parked: int
    inputs_waiting: int
    subscribers: int


def node_status(node: Node) -> NodeStatus:
    """Return the node's current status report as a new dict, which the caller may modify."""
    return cast("NodeStatus", node.status())
