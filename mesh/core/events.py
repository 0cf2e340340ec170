"""What subscribers see: one change, stamped, with the cursor from which they may resume."""

from __future__ import annotations

from typing import NamedTuple

from capability.ids import NodeKey, WorknodeId
from crdt.codec import Value
from mesh.core.event_types import EVENT_TYPES

__all__ = ["EVENT_TYPES", "Event"]


class Event(NamedTuple):
    """
    One change of the state. A tuple: one is made for each Worknode that an entry changes.

    `cursor` is this node's arrival number, ascending by one; `hlc` orders by cause across nodes.
    `type` is one of `EVENT_TYPES`; `data` is bounded and in the value grammar. One without an actor
    corrects others: what had counted does not any more, or does now.
    """

    cursor: int
    hlc: int
    type: str
    node: WorknodeId
    actor: NodeKey
    session: bytes
    data: Value
