"""
Congestion: whether the messages on a link wait behind a large transfer.

A link delivers in order. At 100 kbit/s one message can take over a minute, and no response or
heartbeat passes it. The engine sees only whole messages, so it would take that for silence.
"""

from __future__ import annotations

from typing import Final

from crdt.classes import define
from mesh.core.inputs import Congested
from mesh.core.limits import CONGESTION_REPORT_MS

#: A message that arrives more slowly than this counts as stalled. A sixth of 100 kbit/s.
BYTES_PER_S_MIN: Final = 2_000
#: A message that arrives faster than this is not slow: 1 Mbit/s. A guess at the speed above which
#: TCP resends a lost segment well within the usual silence.
SLOW_BYTES_PER_S_MAX: Final = 125_000
#: What a link may have on its way without delaying others: about a second at 100 kbit/s.
UNREAD_BYTES_MAX: Final = 16 * 1024

_REPORT_S: Final = CONGESTION_REPORT_MS / 1000


@define(eq=False)
class Congestion:
    """The byte counts of one link, in both directions."""

    link: int
    #: All bytes that were handed to the connection.
    written: int = 0
    #: How many of them the peer has read, as its answers to pings show.
    confirmed: int = 0
    #: Whether the link should send a ping, to learn how far the peer has read.
    wants_ping: bool = False
    #: Whether part of a message has arrived, and slowly.
    is_inside_slow_message: bool = False
    #: Since when every read has ended inside a message, and the bytes of those reads.
    _inside_since_s: float = 0.0
    _inside_bytes: int = 0
    _judged_s: float = 0.0
    #: `written` at the last judgement, and what has happened since.
    _written_before: int = 0
    _received: int = 0
    _has_paused: bool = True

    def on_data(self, size: int, now_s: float, *, is_inside_message: bool) -> Congested | None:
        """Count bytes from the peer. Return a report if one is due and the link is congested."""
        self._received += size
        # A link that is merely busy often has no message half delivered.
        self._has_paused |= not is_inside_message
        self._time_message(size, now_s, is_inside_message=is_inside_message)
        took_s = now_s - self._judged_s
        if took_s < _REPORT_S:
            return None
        is_receiving = not self._has_paused and self._received >= BYTES_PER_S_MIN * took_s
        is_sending = self._written_before - self.confirmed > UNREAD_BYTES_MAX
        self.wants_ping = self.written - self.confirmed > UNREAD_BYTES_MAX
        self._judged_s = now_s
        self._written_before = self.written
        self._received = 0
        self._has_paused = not is_inside_message
        return Congested(self.link, is_receiving) if is_receiving or is_sending else None

    def _time_message(self, size: int, now_s: float, *, is_inside_message: bool) -> None:
        # This cannot wait for the next report, since a transfer's first loss often comes sooner.
        if not is_inside_message:
            self._inside_bytes = 0
            self.is_inside_slow_message = False
            return
        if self._inside_bytes == 0:
            self._inside_since_s = now_s
        self._inside_bytes += size
        took_s = now_s - self._inside_since_s
        self.is_inside_slow_message = self._inside_bytes <= SLOW_BYTES_PER_S_MAX * took_s
