"""
One authenticated connection: a reader task and a writer task around one channel.

`mesh.node.links` drives its liveness checks. Failures leave a link only as engine inputs:
invalid data, a dead socket or a bug closes this link with a reason and affects no other.
"""

from __future__ import annotations

import contextlib
import math
import os
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, assert_never

import trio
from attrs import Factory

from capability.ids import NodeKey
from crdt.classes import define, field
from mesh.channel import (
    CLOSE_REASON_BYTES_MAX,
    Channel,
    ChannelError,
    ChannelEvent,
    Closed,
    HandshakeDone,
    Message,
    Pong,
)
from mesh.core.bounded import drop_oldest
from mesh.core.errors import LocalError
from mesh.core.inputs import Input, Measured, OutboxDrained, Received
from mesh.core.limits import HEARTBEAT_MS, KEEPALIVE_TIMEOUT_MS, MESSAGE_BYTES_MAX, OUTBOX_BYTES_MAX
from mesh.core.status_texts import CLOSED_BY_PEER, NODE_STOPS
from mesh.node.congestion import Congestion
from mesh.transport.routes import DIRECT

#: Close a link whose peer reads nothing for this long, even if it still sends pings. An estimate:
#: longer than a slow disk's worst pause, and than a relay's buffers take to empty at 100 kbit/s.
STALL_S_MAX: Final = 30.0
#: How long a link may be silent in the middle of a slow message. TCP delivers nothing until it has
#: resent a lost segment. Behind a second of queue in each direction that can take 4 s, and 8 s more
#: if the segment is lost again.
SLOW_SILENCE_S_MAX: Final = 15.0
#: A peer that has lately been slow to answer a ping is busy, not gone. It may be silent for this
#: many times that round trip, up to `SLOW_SILENCE_S_MAX`, for `_SLOW_ANSWER_KEPT_S`. Guesses.
SILENT_ROUND_TRIPS_MAX: Final = 8
_SLOW_ANSWER_KEPT_S: Final = 30.0
#: The timeout of a graceful close.
CLOSE_S_MAX: Final = 2.0
#: The timeout of telling an unresponsive peer why its link closes. A socket takes that at once.
LAST_WORD_S_MAX: Final = 0.05
#: Close a link whose peer has authenticated but sends no message for this long. An estimate: longer
#: than an honest engine is ever busy, since it sends its hello first.
FIRST_MESSAGE_S_MAX: Final = 15.0
#: Bytes per socket write; a ping waits behind at most this much and one message.
WRITE_BYTES: Final = 64 * 1024
READ_BYTES: Final = 64 * 1024
#: The dialling side's ping interval, which fits twice into the silence timeout. Pinging every
#: second would raise an idle node's cost by half.
PING_INTERVAL_S: Final = 2.0
#: The accepting side pings only when it has answered no ping for this long. Other data does not
#: count: the dialler's pings may wait behind it, and the dialler then hears nothing.
PING_WAIT_S_MAX: Final = 2.25
#: The approximate interval between each side's round-trip measurements. An estimate.
MEASURE_S: Final = 10.0
#: Maximum number of unanswered pings tracked; older ones are forgotten.
PINGS_MAX: Final = 64
#: Maximum length of a displayed or logged close reason, which may include a peer's text.
REASON_CHARACTERS_MAX: Final = 160

type Put = Callable[[Input], Awaitable[None]]

_HEARTBEAT_S: Final = HEARTBEAT_MS / 1000
_SILENCE_S: Final = KEEPALIVE_TIMEOUT_MS / 1000


@define(eq=False)
class Link:
    """
    An authenticated, encrypted connection to one peer, with a size-limited send queue.

    Attributes:
        dropped: The number of messages not sent because the send queue (outbox) was full.
        rtt_ms: The last measured round-trip time, or None before the first.
        has_received_message: Whether the peer has sent a message. Anyone can generate a key and
            connect, so connections without one are the first to be closed.
        has_hung_up: Whether the connection's end shows that the peer is gone; see `LinkClosed`.
    """

    number: int
    peer: NodeKey
    _stream: trio.abc.Stream
    _channel: Channel = field(repr=False)
    _put: Put = field(repr=False)
    #: Whether this side dialled. It then sends the pings, which prove liveness in both directions;
    #: the other side pings only when they stop.
    outbound: bool = True
    #: How the connection travels; see `mesh.transport.routes`.
    route: str = DIRECT
    dropped: int = 0
    rtt_ms: float | None = None
    has_received_message: bool = False
    has_hung_up: bool = False
    _outbox: deque[bytes] = field(factory=deque, repr=False)
    _outbox_bytes: int = 0
    _overfull: bool = False
    _is_writing: bool = False
    #: Bytes that the socket has not accepted yet.
    _unsent: bytes = b""
    _wake: trio.Event = field(factory=trio.Event, repr=False)
    _drained: trio.Event = field(factory=trio.Event, repr=False)
    _ping_wanted: bool = False
    _pings_sent: int = 0
    #: For each unanswered ping: when it was sent, and how many bytes were written before it.
    _pings: dict[bytes, tuple[float, int]] = field(factory=dict, repr=False)
    _congestion: Congestion = field(
        default=Factory(lambda self: Congestion(self.number), takes_self=True), repr=False
    )
    #: On trio's clock: the last data received, ping sent, ping answered and report to the engine.
    received_s: float = 0.0
    _opened_s: float = 0.0
    _pinged_s: float = 0.0
    _answered_s: float = 0.0
    _reported_s: float = -MEASURE_S
    #: The slowest recent round trip, and when it was measured.
    _slowest_rtt_s: float = 0.0
    _slowest_at_s: float = 0.0
    _waits_for_engine: bool = False
    _closing: str | None = None
    _close_queued: bool = False
    _reason: str | None = None
    #: What to tell the peer, if the link is closed for its silence.
    _last_word: str | None = None
    _nursery: trio.Nursery | None = field(default=None, repr=False)

    @property
    def outbox_bytes(self) -> int:
        """The number of bytes queued for this peer that are not yet encrypted and written."""
        return self._outbox_bytes

    def send(self, data: bytes) -> bool:
        """
        Queue one message for the peer; it is written at the next call of `flush`.

        Returns:
            False if it was dropped because the connection is closing or its send queue is full.

        Raises:
            LocalError: The message exceeds `MESSAGE_BYTES_MAX`, which is a bug in the caller.
        """
        if len(data) > MESSAGE_BYTES_MAX:
            raise LocalError(
                f"cannot send a message of {len(data)} bytes: the limit is {MESSAGE_BYTES_MAX}"
            )
        if self._closing is not None:
            return False
        if self._outbox_bytes + len(data) > OUTBOX_BYTES_MAX:
            self._overfull = True
            self.dropped += 1
            return False
        self._outbox.append(data)
        self._outbox_bytes += len(data)
        return True

    def flush(self) -> None:
        """
        Write the queued messages to the peer's socket, at once if it accepts them.

        Whatever cannot be written without blocking is left to the writer task.
        """
        stream = self._stream
        if isinstance(stream, trio.SocketStream) and not (self._is_writing or self._unsent):
            # A full socket takes only part and a broken one nothing; the writer task handles both.
            with contextlib.suppress(OSError, ChannelError):
                self._unsent = self._fill()
                self._unsent = self._unsent[os.write(stream.socket.fileno(), self._unsent) :]
                if not (self._unsent or self._outbox):
                    return
        self._wake.set()

    def close(self, reason: str) -> None:
        """
        Begin closing the connection: send the queued messages, then *reason*, to the peer.

        The connection ends within `CLOSE_S_MAX` seconds even if the peer does not respond.
        """
        if self._closing is None:
            self._closing = reason
            self._wake.set()
            if self._nursery is not None:
                # The nursery may be closing, and then accepts no new tasks.
                with contextlib.suppress(RuntimeError):
                    self._nursery.start_soon(self._end_later)

    async def run(self, early: Sequence[ChannelEvent]) -> str:
        """
        Read from and write to the peer until the connection ends.

        *early* contains messages that were already received together with the handshake.

        Returns:
            The reason for closing, from whichever side closed, truncated for display.
        """
        self.received_s = self._answered_s = self._opened_s = trio.current_time()
        self._request_ping(self.received_s)
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                if self._closing is not None:
                    nursery.start_soon(self._end_later)
                nursery.start_soon(self._guarded, self._report_drained)
                nursery.start_soon(self._guarded, self._write)
                await self._guarded(lambda: self._read(early))
            await self._say_last_word()
        finally:
            self._nursery = None
            self._outbox.clear()
            await trio.aclose_forcefully(self._stream)
        return self._closing or self._reason or "ended"

    async def _say_last_word(self) -> None:
        """Tell a peer that may still hear this node that it lives, although it drops the link."""
        if self._last_word is None or self._is_writing or self._unsent:
            return
        broken = ChannelError, trio.BrokenResourceError, trio.ClosedResourceError, OSError
        with trio.move_on_after(LAST_WORD_S_MAX), contextlib.suppress(*broken):
            self._channel.close(self._last_word)
            await self._stream.send_all(self._channel.take_output())

    def _note_cut(self) -> None:
        """Note that the other end has cut the connection. In a tunnel, that may be the tunnel."""
        if self.route == DIRECT and self._reason is None and self._closing is None:
            self.has_hung_up = True

    async def _guarded(self, task: Callable[[], Awaitable[None]]) -> None:
        try:
            await task()
        except ChannelError as error:
            self.abort(str(error))
        except (trio.BrokenResourceError, trio.ClosedResourceError, OSError) as error:
            if isinstance(error.__cause__, ConnectionResetError | BrokenPipeError):
                self._note_cut()
            self.abort(f"connection lost: {error.__cause__ or error}")
        except Exception as error:  # noqa: BLE001 - even a bug closes only this link
            self.abort(f"internal error: {type(error).__name__}: {error}")

    def abort(self, reason: str) -> None:
        """End the connection at once, and send the peer nothing more."""
        if self._reason is None:
            printable = "".join(c if c.isprintable() else "?" for c in reason)
            self._reason = printable[:REASON_CHARACTERS_MAX]
        if self._nursery is not None:
            self._nursery.cancel_scope.cancel()

    async def _end_later(self) -> None:
        await trio.sleep(CLOSE_S_MAX)
        self.abort("closed")

    async def _read(self, early: Sequence[ChannelEvent]) -> None:
        await self._deliver(early)
        while self._reason is None:
            data = await self._stream.receive_some(READ_BYTES)
            self.received_s = trio.current_time()
            if not data:
                self._note_cut()
                self._channel.end_of_stream()
                self.abort("closed")
                return
            try:
                events: Sequence[ChannelEvent] = self._channel.receive(bytes(data))
            except ChannelError as error:
                # What is delivered must not depend on how the stream was split into chunks.
                await self._deliver(error.events)
                raise
            if self._channel.has_output:
                self._answered_s = self.received_s
                if _measurement_round(self.received_s) > _measurement_round(self._pinged_s):
                    # A single message both answers the ping and measures the round trip.
                    self._request_ping(self.received_s)
                self._wake.set()
            await self._deliver(events)
            await self._report_congestion(len(data))

    async def _report_congestion(self, received_bytes: int) -> None:
        report = self._congestion.on_data(
            received_bytes, self.received_s, is_inside_message=self._channel.partial_bytes > 0
        )
        if self._congestion.wants_ping:
            self._congestion.wants_ping = False
            self._request_ping(self.received_s)
            self._wake.set()
        if report is not None:
            await self._put_waiting(report)

    async def _deliver(self, events: Sequence[ChannelEvent]) -> None:
        for event in events:
            match event:
                case Message(data):
                    self.has_received_message = True
                    await self._put_waiting(Received(self.number, data))
                case Pong(token):
                    await self._on_pong(token)
                case Closed(reason):
                    self.has_hung_up = reason == NODE_STOPS
                    self.abort(f"{CLOSED_BY_PEER}{reason}")
                case HandshakeDone():
                    raise AssertionError(
                        "an established peer connection reported a second handshake"
                    )
                case _:
                    assert_never(event)

    async def _put_waiting(self, item: Input) -> None:
        # Nothing is read while the engine is busy, so silence is not the peer's fault.
        self._waits_for_engine = True
        try:
            await self._put(item)
        finally:
            self._waits_for_engine = False
            self.received_s = trio.current_time()

    async def _on_pong(self, token: bytes) -> None:
        if token not in self._pings:
            return
        sent_s, self._congestion.confirmed = self._pings.pop(token)
        now_s = trio.current_time()
        self.rtt_ms = (now_s - sent_s) * 1000
        is_outdated = now_s >= self._slowest_at_s + _SLOW_ANSWER_KEPT_S
        if is_outdated or now_s - sent_s > self._slowest_rtt_s:
            self._slowest_rtt_s = now_s - sent_s
            self._slowest_at_s = now_s
        if _measurement_round(sent_s) > _measurement_round(self._reported_s):
            self._reported_s = sent_s
            await self._put_waiting(Measured(self.number, self.rtt_ms))

    async def _write(self) -> None:
        while True:
            self._wake = trio.Event()
            output = self._unsent or self._fill()
            self._unsent = b""
            if output:
                self._is_writing = True
                await self._write_all(output)
                self._is_writing = False
            elif self._close_queued:
                # The peer responds by closing, which the reader sees; `_end_later` is the timeout.
                return
            else:
                await self._wake.wait()

    def _fill(self) -> bytes:
        # Encrypt only now, so that a ping or pong does not queue behind a full outbox.
        if self._ping_wanted and self._channel.can_send:
            self._ping_wanted = False
            self._pings_sent += 1
            token = self._pings_sent.to_bytes(8, "big")
            self._pings[token] = trio.current_time(), self._congestion.written
            drop_oldest(self._pings, PINGS_MAX)
            self._channel.ping(token)
        # After the peer has closed, its earlier messages may still be waiting for the engine.
        while self._outbox and self._channel.can_send and self._channel.output_bytes < WRITE_BYTES:
            data = self._outbox.popleft()
            self._outbox_bytes -= len(data)
            self._channel.send(data)
        if self._overfull and self._outbox_bytes < OUTBOX_BYTES_MAX // 2:
            self._overfull = False
            self._drained.set()
        if self._closing is not None and not self._outbox and not self._close_queued:
            self._close_queued = True
            self._channel.close(_truncate(self._closing))
        output = self._channel.take_output()
        self._congestion.written += len(output)
        return output

    async def _write_all(self, output: bytes) -> None:
        view = memoryview(output)
        for start in range(0, len(view), WRITE_BYTES):
            with trio.move_on_after(STALL_S_MAX) as scope:
                await self._stream.send_all(view[start : start + WRITE_BYTES])
            if scope.cancelled_caught:
                self.abort(f"the peer read nothing for {STALL_S_MAX:g} s")
                return

    async def _report_drained(self) -> None:
        # A separate task, so that waiting for the engine does not block the writer.
        while True:
            await self._drained.wait()
            self._drained = trio.Event()
            await self._put(OutboxDrained(self.number))

    def _request_ping(self, now_s: float) -> None:
        self._pinged_s = now_s
        self._ping_wanted = True

    def _silence_s_max(self) -> float:
        if self._congestion.is_inside_slow_message:
            return SLOW_SILENCE_S_MAX
        busy_s = SILENT_ROUND_TRIPS_MAX * self._slowest_rtt_s
        return min(max(_SILENCE_S, busy_s), SLOW_SILENCE_S_MAX)

    def _has_unread_data(self) -> bool:
        """Whether the peer has sent something that this node has been too busy to read."""
        stream = self._stream
        if not isinstance(stream, trio.SocketStream) or stream.socket.fileno() < 0:
            return False
        return stream.socket.is_readable()

    def check_liveness(self, now_s: float) -> float:
        """
        Ping the peer if that is due, and close the connection if the peer is unresponsive.

        Returns:
            When to call this again, on trio's clock.
        """
        if self._nursery is None:
            # The link is still being announced to the engine.
            return now_s + _HEARTBEAT_S
        silence_s = self._silence_s_max()
        is_overdue = now_s >= self.received_s + silence_s
        if self._waits_for_engine or (is_overdue and self._has_unread_data()):
            self.received_s = now_s
        elif is_overdue and self._reason is None:
            self._last_word = f"no message for {silence_s:.0f} s"
            self.abort(self._last_word)
        speak_s = math.inf if self.has_received_message else self._opened_s + FIRST_MESSAGE_S_MAX
        if now_s >= speak_s:
            self.abort(f"no message within {FIRST_MESSAGE_S_MAX:g} s")
        if self._reason is not None:
            return math.inf
        every_s = PING_INTERVAL_S if self.outbound else _HEARTBEAT_S
        # A busy node cannot answer pings, so it sends its own to show that it is alive.
        is_due = (
            self.outbound or self._waits_for_engine or now_s >= self._answered_s + PING_WAIT_S_MAX
        )
        if is_due and now_s // every_s > self._pinged_s // every_s:
            self._request_ping(now_s)
            self._wake.set()
        return min((now_s // every_s + 1) * every_s, self.received_s + silence_s, speak_s)


def _measurement_round(now_s: float) -> int:
    """
    Return the number of the `MEASURE_S`-second time slot that contains *now_s*.

    Each peer connection reports its round-trip time once per slot, so the reports coincide.
    """
    return int(now_s // MEASURE_S)


def _truncate(reason: str) -> str:
    return reason.encode(errors="replace")[:CLOSE_REASON_BYTES_MAX].decode(errors="ignore")
