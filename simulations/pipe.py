"""
One direction of one connection: a send buffer and an ordered wire with a bandwidth.

Like TCP, a pipe turns loss into delay and never reorders. Deliberate violations of these guarantees
are in `simulations.conditions`.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from attrs import define, field

from mesh.core.limits import OUTBOX_BYTES_MAX

#: TCP's initial retransmission timeout in µs; it doubles with each retry. Source: RFC 6298, with
#: the 200 ms minimum of Linux.
RTO_US: Final = 200_000


@define(eq=False)
class End:
    """One host's endpoint of a simulated TCP connection, with its send buffer."""

    host: int
    incarnation: int
    link: int
    #: The other end; set once, when both exist.
    far: End | None = None
    is_closed: bool = False
    #: The arrival time of the last byte transmitted, in µs.
    arrives_us: int = 0
    #: The queued messages in order, their total size, and whether the first is being transmitted.
    waiting: deque[bytes] = field(factory=deque)
    backlog: int = 0
    is_transmitting: bool = False
    #: Incremented when the wire's state changes, which restarts any scheduled transmission.
    generation: int = 0
    was_refused: bool = False
    #: Incremented when the peer becomes responsive again, which cancels a pending timeout.
    timeout_generation: int = 0
    #: Whether any message has arrived.
    has_received: bool = False
    #: Messages still delivered before the connection is reset in the middle of one.
    truncate_after: int | None = None

    @property
    def peer(self) -> End:
        """The other side."""
        assert self.far is not None
        return self.far

    def has_room(self, size: int) -> bool:
        """Whether the connection's send buffer has room for a message of *size* bytes."""
        return self.backlog + size <= OUTBOX_BYTES_MAX

    def put(self, data: bytes) -> None:
        """Append a message to the connection's send buffer."""
        self.waiting.append(data)
        self.backlog += len(data)

    def take(self) -> bytes:
        """Remove and return the oldest message in the connection's send buffer."""
        data = self.waiting.popleft()
        self.backlog -= len(data)
        return data

    @property
    def has_drained(self) -> bool:
        """Whether the connection's send buffer overflowed, and is now less than half full."""
        return self.was_refused and self.backlog < OUTBOX_BYTES_MAX // 2
