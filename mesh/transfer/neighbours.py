"""What both sides of a transfer share: the links that carry files, and a source of numbers."""

from __future__ import annotations

from collections.abc import Callable

from capability.envelopes import Envelopes
from capability.ids import NodeKey
from crdt.classes import define, field
from mesh.core.effects import Effect, Send
from mesh.core.inputs import Now
from mesh.transfer.messages import Locate, Route, TransferMessage


@define
class Neighbours:
    """The directly connected peers that support file transfer, by connection id."""

    own: NodeKey
    encode: Callable[[TransferMessage], bytes]
    envelopes: Envelopes | None = None
    links: dict[int, NodeKey] = field(factory=dict)
    _number: int = 0

    def next_number(self, now: Now) -> int:
        """Return a new id for a file request or disk job; the clock keeps it unique on restart."""
        self._number = max(self._number + 1, now.wall_ms * 1000)
        return self._number

    def envelopes_for(self, route: Route) -> Envelopes | None:
        """Return what encrypts the data on *route*, if a relay on it might not be a reader."""
        envelopes = self.envelopes
        return envelopes if len(route) > 2 and envelopes and envelopes.are_needed() else None

    def has(self, peer: NodeKey) -> bool:
        return peer in self.links.values()

    def send(self, peer: NodeKey, message: TransferMessage) -> list[Effect]:
        """Send a message on the newest connection to *peer*; no effects if there is none."""
        link = max((link for link, key in self.links.items() if key == peer), default=None)
        return [] if link is None else [Send(link, self.encode(message))]

    def flood(self, message: Locate) -> list[Effect]:
        """Send a file search to every connected peer that it has not already passed through."""
        data = self.encode(message)
        return [Send(link, data) for link, key in self.links.items() if key not in message.route]
