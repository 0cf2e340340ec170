"""The JSON document in which a node reports on itself and its peers."""

from __future__ import annotations

from typing import TypedDict, cast

from mesh.features.access.references import MemberRef
from mesh.node.node import Node


class PeerStatus(MemberRef):
    """A known peer; values that have not been measured are None."""

    address: str | None
    state: str
    region: str | None
    rtt_ms: float | None
    in_sync: bool | None
    last_heard_s: float | None


class ClockStatus(TypedDict):
    """The median offset of the peers' clocks, and the lead of the hybrid logical clock."""

    skew_ms: int | None
    ahead_ms: int


class Goodbye(TypedDict):
    """A peer's reason for closing a link."""

    node_id: str
    code: int
    text: str


class NodeStatus(TypedDict):
    """The keys of `Node.status` that handlers use; the others pass through unchanged."""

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
    """Return a fresh status document, which the caller may modify."""
    return cast("NodeStatus", node.status())
