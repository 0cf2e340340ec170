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

#: TCP's initial retransmission timeout in µs, and how often it doubles. Source: RFC 6298, with the
#: 200 ms minimum of Linux.
RTO_US: Final = 200_000


@define(eq=False)
class End:
    """One side of a link, as its host sees it."""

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
        """Whether the buffer has room. If not, the message is dropped and the engine notified."""
        return self.backlog + size <= OUTBOX_BYTES_MAX

    def put(self, data: bytes) -> None:
        """Append a message to the buffer."""
        self.waiting.append(data)
        self.backlog += len(data)

    def take(self) -> bytes:
        """Remove and return the oldest message."""
        data = self.waiting.popleft()
        self.backlog -= len(data)
        return data

    @property
    def has_drained(self) -> bool:
        """Whether repair may resume after the buffer was full."""
        return self.was_refused and self.backlog < OUTBOX_BYTES_MAX // 2
