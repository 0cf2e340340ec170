"""Events: timestamped changes, each with a cursor from which a subscriber can resume."""

from __future__ import annotations

from typing import NamedTuple

from capability.ids import NodeKey, WorknodeId
from crdt.codec import Value
from mesh.core.event_types import EVENT_TYPES

__all__ = ["EVENT_TYPES", "Event"]


class Event(NamedTuple):
    """
    One state change. A tuple for speed: one is created per Worknode that an entry changes.

    `cursor` is this node's arrival number and increases by one; `hlc` gives the causal order across
    nodes. `type` is one of `EVENT_TYPES`; `data` is bounded and follows the value grammar. An event
    without an actor is a correction: an earlier write has become invalid, or valid.
    """

    cursor: int
    hlc: int
    type: str
    node: WorknodeId
    actor: NodeKey
    session: bytes
    data: Value
