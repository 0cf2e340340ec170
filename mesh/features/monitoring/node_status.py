"""The JSON document in which a node reports on itself and its peers."""

from __future__ import annotations

from typing import NotRequired, TypedDict, cast

from mesh.node.node import Node
from mesh.worknode.system.node_profile import MemberRef


class PeerStatus(MemberRef):
    """A known peer; values that have not been measured are None."""

    address: str | None
    state: str
    region: str | None
    rtt_ms: float | None
    in_sync: bool | None
    last_heard_s: float | None
    #: The peer that passes on the heartbeats of a member without a link.
    through: NotRequired[MemberRef | None]
    route: NotRequired[str | None]
    last_error: NotRequired[str | None]
    refused: NotRequired[bool]
    #: The peer's clock minus this node's.
    skew_ms: NotRequired[int]
    #: The subtrees that the peer reads; `/` if it reads everything.
    reads: NotRequired[list[str]]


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


class DialStatus(TypedDict):
    """An address at which no node, or an unexpected one, has answered."""

    address: str
    state: str
    last_error: str | None
    node_id: NotRequired[str | None]
    asked: NotRequired[bool]


class RevocationStatus(MemberRef):
    """A revoked member, agent or ticket. `by` is the id of the node that revoked it."""

    by: str
    by_name: str
    at: str
    reason: str
    was_founder: NotRequired[bool]
    ticket_id: NotRequired[str]


class JoinRequestStatus(TypedDict):
    """A machine that waits for `mesh approve`."""

    name: str
    address: str


class NodeStatus(TypedDict):
    """A node's status report as JSON. It has further keys, which only diagnostics read."""

    node_id: str
    name: str
    mesh_id: str
    mesh_name: str
    state_hash: str
    frontier_hash: str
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
    dials: NotRequired[list[DialStatus]]
    #: The members that this node refuses for their version.
    outdated: list[MemberRef]
    requests: NotRequired[list[JoinRequestStatus]]
    provisional: NotRequired[bool | None]
    #: Why this node waits for a key; empty if it does not.
    key_wait: NotRequired[str]
    #: Why this node was revoked; empty if it was not.
    revoked: NotRequired[str]
    revocations: NotRequired[list[RevocationStatus]]
    revocations_omitted: NotRequired[int]


def node_status(node: Node) -> NodeStatus:
    """Return the node's current status report as a new dict, which the caller may modify."""
    return cast("NodeStatus", node.status())
