"""What both sides of a transfer share: the links that carry files, and a source of numbers."""

from __future__ import annotations

from collections.abc import Callable

from capability.ids import NodeKey
from crdt.classes import define, field
from mesh.core.effects import Effect, Send
from mesh.core.inputs import Now
from mesh.transfer.messages import Locate, TransferMessage


@define
class Neighbours:
    """The peers that have announced file support, by link."""

    own: NodeKey
    encode: Callable[[TransferMessage], bytes]
    links: dict[int, NodeKey] = field(factory=dict)
    _number: int = 0

    def next_number(self, now: Now) -> int:
        """Return a number for a query or a disk job. The clock keeps it unique across restarts."""
        self._number = max(self._number + 1, now.wall_ms * 1000)
        return self._number

    def has(self, peer: NodeKey) -> bool:
        return peer in self.links.values()

    def send(self, peer: NodeKey, message: TransferMessage) -> list[Effect]:
        """Send on the newest link to *peer*. Returns no effect if there is none."""
        link = max((link for link, key in self.links.items() if key == peer), default=None)
        return [] if link is None else [Send(link, self.encode(message))]

    def flood(self, message: Locate) -> list[Effect]:
        """Send to every neighbour that the message has not passed."""
        data = self.encode(message)
        return [Send(link, data) for link, key in self.links.items() if key not in message.route]
