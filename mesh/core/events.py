"""Events: timestamped changes, each with a cursor from which a subscriber can resume."""

from __future__ import annotations

from typing import NamedTuple

from capability.ids import NodeKey, WorknodeId
from crdt.codec import Value
from mesh.core.event_types import EVENT_TYPES

__all__ = ["EVENT_TYPES", "Event"]


class Event(NamedTuple):
    """
    A change of an item, as delivered to subscribers. A tuple for speed.

    `cursor` is its sequence number on this node, and increases by one; `hlc` gives the causal order
    across nodes. `type` is one of `EVENT_TYPES`, and `data` is a field value of limited size. An
    event without an actor is a correction: an earlier write has become invalid, or valid.
    """

    cursor: int
    hlc: int
    type: str
    node: WorknodeId
    actor: NodeKey
    session: bytes
    data: Value
