"""
The state machine of one secure connection: bytes in, events and bytes out.

It does no I/O, reads no clock and generates no keys. The driver passes in what the socket read,
handles the events, writes what `take_output` returns, and enforces timeouts.

States: handshake → open → closed. Any state can lead to failed, which is final.

Limits: the input buffer holds less than one frame and one partial message. The output buffer holds
`OUTPUT_BYTES_MAX` plus the channel's own traffic (one close frame, `PONGS_WAITING_MAX` pongs, and
1.2 KiB of handshake). Until the peer is authenticated, a frame of unexpected size is rejected from
its length alone, before it is buffered.
"""

from collections import deque
from enum import Enum
from typing import Final, Self, assert_never

from crdt.classes import define, field
from mesh.channel.errors import (
    ChannelError,
    ChannelUnusable,
    FrameError,
    HandshakeFailed,
    MessageTooLarge,
    NoiseError,
    OutputFull,
)
from mesh.channel.events import ChannelEvent, Closed, HandshakeDone, Message, Pong
from mesh.channel.frames import (
    CLOSE_REASON_BYTES_MAX,
    FRAME_BYTES_MAX,
    FRAME_BYTES_MIN,
    MESSAGE_BYTES_MAX,
    PING_TOKEN_BYTES,
    REKEY_FRAMES,
    Flag,
    FrameBuffer,
    FrameOpener,
    FrameSealer,
    MessageAssembler,
    chunks,
    frame,
    framed_bytes,
)
from mesh.channel.noise import KEY_BYTES, TAG_BYTES, HandshakeState

# The payload of a handshake message: enough for an identity, too little for a flood.
PAYLOAD_BYTES_MAX: Final = 512
# An estimate: a few of the largest messages.
OUTPUT_BYTES_MAX: Final = 4 << 20
# An estimate. WebSockets may also answer only the newest pings (RFC 6455, section 5.5.3).
PONGS_WAITING_MAX: Final = 16

_SEALED_KEY_BYTES: Final = KEY_BYTES + TAG_BYTES
_HANDSHAKE_BYTES_MIN: Final = (
    KEY_BYTES,
    KEY_BYTES + _SEALED_KEY_BYTES + TAG_BYTES,
    _SEALED_KEY_BYTES + TAG_BYTES,
)
_HANDSHAKE_BYTES_MAX: Final = (
    KEY_BYTES,
    _HANDSHAKE_BYTES_MIN[1] + PAYLOAD_BYTES_MAX,
    _HANDSHAKE_BYTES_MIN[2] + PAYLOAD_BYTES_MAX,
)


class _Phase(Enum):
    HANDSHAKE = "still in the handshake"
    OPEN = "open"
    CLOSING = "closed by this side"
    CLOSED = "closed by the peer"
    FAILED = "unusable after an error"


@define(eq=False)
class Channel:
    """One side of a connection. Create it with `initiator` or `responder`."""

    _handshake: HandshakeState | None = field(repr=False)
    _payload: bytes = field(repr=False)
    _rekey_frames: int
    _phase: _Phase = _Phase.HANDSHAKE
    _sealer: FrameSealer | None = field(default=None, repr=False)
    _opener: FrameOpener | None = field(default=None, repr=False)
    _input: FrameBuffer = field(factory=FrameBuffer, repr=False)
    _assembler: MessageAssembler = field(factory=MessageAssembler, repr=False)
    _output: list[bytes] = field(factory=list, repr=False)
    _output_bytes: int = 0
    _pongs: deque[bytes] = field(factory=lambda: deque(maxlen=PONGS_WAITING_MAX), repr=False)

    @classmethod
    def initiator(
        cls,
        *,
        prologue: bytes,
        static_key: bytes,
        ephemeral_key: bytes,
        payload: bytes,
        rekey_frames: int = REKEY_FRAMES,
    ) -> Self:
        """
        Create the connecting side of an encrypted channel, with its first message queued.

        Args:
            prologue: Data that both sides must agree on; see `mesh.channel.identity.prologue`.
            static_key: X25519 private key, 32 bytes, new for each process.
            ephemeral_key: X25519 private key, 32 bytes, never reused for another connection.
            payload: Sent encrypted inside the handshake; at most `PAYLOAD_BYTES_MAX`.
            rekey_frames: For tests. It is part of the protocol, so both sides must agree.
        """
        handshake = HandshakeState.start(
            is_initiator=True,
            prologue=prologue,
            static_key=static_key,
            ephemeral_key=ephemeral_key,
        )
        return cls._start(handshake, payload, rekey_frames)

    @classmethod
    def responder(
        cls,
        *,
        prologue: bytes,
        static_key: bytes,
        ephemeral_key: bytes,
        payload: bytes,
        rekey_frames: int = REKEY_FRAMES,
    ) -> Self:
        """Create the accepting side of an encrypted channel; arguments are as for `initiator`."""
        handshake = HandshakeState.start(
            is_initiator=False,
            prologue=prologue,
            static_key=static_key,
            ephemeral_key=ephemeral_key,
        )
        return cls._start(handshake, payload, rekey_frames)

    @classmethod
    def _start(cls, handshake: HandshakeState, payload: bytes, rekey_frames: int) -> Self:
        assert len(payload) <= PAYLOAD_BYTES_MAX, f"payload of {len(payload)} bytes"
        assert rekey_frames > 0
        channel = cls(handshake, payload, rekey_frames)
        if handshake.my_turn:
            channel._queue(frame(handshake.write_message(b"")))
        return channel

    @property
    def can_send(self) -> bool:
        """Whether the encrypted channel is open, so that `send`, `ping` and `close` are allowed."""
        return self._phase is _Phase.OPEN

    @property
    def output_bytes(self) -> int:
        """The number of bytes waiting to be sent, excluding ping replies; for back-pressure."""
        return self._output_bytes

    @property
    def has_output(self) -> bool:
        """Whether any bytes, including replies to pings, are waiting to be sent to the peer."""
        return bool(self._output or self._pongs)

    @property
    def partial_bytes(self) -> int:
        """How much of an incomplete frame or message has arrived."""
        return len(self._input) + len(self._assembler)

    def receive(self, data: bytes) -> list[ChannelEvent]:
        """
        Decrypt bytes received from the peer, which may be split anywhere, into events.

        Returns:
            The completed events, in order. Input after `Closed` is ignored: write the output
            once more, since it ends with the reply, and then drop the connection.

        Raises:
            HandshakeFailed: Invalid input during the handshake.
            FrameError: Invalid input after the handshake.
            ChannelUnusable: The channel failed earlier.
        """
        self._refuse_if_failed()
        if self._phase is _Phase.CLOSED:
            return []
        events: list[ChannelEvent] = []
        self._input.push(data)
        try:
            while (content := self._next_frame()) is not None:
                event = self._on_frame(content)
                if event is not None:
                    events.append(event)
        except ChannelError as error:
            self._fail()
            error.events = tuple(events)
            raise
        return events

    def end_of_stream(self) -> None:
        """
        Handle end-of-file on the socket, and check that the peer closed the channel cleanly.

        A caller that called `close` itself and needs no further messages may ignore the error.

        Raises:
            HandshakeFailed: The stream ended during the handshake.
            FrameError: It ended without an authenticated close, after an attack or a crash.
            ChannelUnusable: The channel failed earlier.
        """
        self._refuse_if_failed()
        if self._phase is _Phase.CLOSED:
            return
        in_handshake = self._handshake is not None
        self._fail()
        if in_handshake:
            raise HandshakeFailed("the connection closed during the handshake")
        raise FrameError("the connection was cut off: it ended without the peer's close message")

    def send(self, message: bytes) -> None:
        """
        Encrypt one complete message and queue it to be sent to the peer.

        Raises:
            ChannelUnusable: The channel is not open.
            MessageTooLarge: The message exceeds `MESSAGE_BYTES_MAX`.
            OutputFull: The pending output would exceed `OUTPUT_BYTES_MAX`.
        """
        if len(message) > MESSAGE_BYTES_MAX:
            raise MessageTooLarge(
                f"cannot send a message of {len(message)} bytes, limit {MESSAGE_BYTES_MAX}"
            )
        sealer = self._open_sealer(len(message))
        for flag, chunk in chunks(message):
            self._queue(sealer.seal(flag, chunk))

    def ping(self, token: bytes) -> None:
        """
        Queue a ping. The peer echoes *token* (`PING_TOKEN_BYTES` long) in a `Pong`.

        Raises:
            ChannelUnusable: The channel is not open.
            OutputFull: The peer is not reading, so a ping would reveal nothing new.
        """
        assert len(token) == PING_TOKEN_BYTES, f"ping token of {len(token)} bytes"
        self._queue(self._open_sealer(len(token)).seal(Flag.PING, token))

    def close(self, reason: str) -> None:
        """
        Queue an authenticated close after the pending output; nothing can follow it.

        The peer's messages keep arriving until its automatic reply produces `Closed`. Does nothing
        if either side has already closed the channel.

        Raises:
            ChannelUnusable: The handshake is incomplete or failed; drop the connection.
            MessageTooLarge: The reason exceeds `CLOSE_REASON_BYTES_MAX` in UTF-8.
        """
        # The reason is informational; a lone surrogate in it must not prevent closing.
        text = reason.encode("utf-8", errors="replace")
        if len(text) > CLOSE_REASON_BYTES_MAX:
            raise MessageTooLarge(
                f"cannot send a close reason of {len(text)} bytes, limit {CLOSE_REASON_BYTES_MAX}"
            )
        if self._phase in (_Phase.CLOSING, _Phase.CLOSED):
            return
        sealer = self._require_open()
        self._queue_pongs()
        self._queue(sealer.seal(Flag.CLOSE, text))
        self._phase = _Phase.CLOSING

    def take_output(self) -> bytes:
        """
        Remove and return the bytes waiting to be written to the socket; there may be none.

        Raises:
            ChannelUnusable: The channel failed; nothing more may be sent.
        """
        self._refuse_if_failed()
        self._queue_pongs()
        output = b"".join(self._output)
        self._output.clear()
        self._output_bytes = 0
        return output

    def _next_frame(self) -> bytes | None:
        length = self._input.length()
        if length is None:
            return None
        if self._handshake is not None:
            step = self._handshake.step
            low, high = _HANDSHAKE_BYTES_MIN[step], _HANDSHAKE_BYTES_MAX[step]
            if not low <= length <= high:
                raise HandshakeFailed(
                    f"the peer sent handshake message {step + 1} of {length} bytes, "
                    f"expected {low} to {high}"
                )
        elif not FRAME_BYTES_MIN <= length <= FRAME_BYTES_MAX:
            raise FrameError(
                f"the peer sent a frame of {length} bytes, expected at least {FRAME_BYTES_MIN}"
            )
        return self._input.pop()

    def _on_frame(self, content: bytes) -> ChannelEvent | None:
        if self._handshake is not None:
            return self._on_handshake(self._handshake, content)
        assert self._opener is not None
        return self._on_transport(*self._opener.open(content))

    def _on_handshake(self, handshake: HandshakeState, content: bytes) -> HandshakeDone | None:
        step = handshake.step
        try:
            payload = handshake.read_message(content)
            if step < 2:
                self._queue(frame(handshake.write_message(self._payload)))
        except NoiseError as error:
            # The reply to our first message is the first that depends on the mesh id.
            hint = "the peer is in another mesh or is not a node; " if step == 1 else ""
            raise HandshakeFailed(f"{hint}handshake message {step + 1} refused: {error}") from error
        if step == 0:
            return None
        sending, receiving = handshake.split()
        self._sealer = FrameSealer(sending, self._rekey_frames)
        self._opener = FrameOpener(receiving, self._rekey_frames)
        self._phase = _Phase.OPEN
        # Drop the handshake keys, so that not even this process can decrypt it again.
        self._handshake = None
        return HandshakeDone(handshake.remote_static, payload, handshake.handshake_hash)

    def _on_transport(self, flag: Flag, chunk: bytes) -> ChannelEvent | None:
        match flag:
            case Flag.LAST | Flag.MORE:
                message = self._assembler.add(flag, chunk)
                return None if message is None else Message(message)
            case Flag.PING:
                _check_token(chunk)
                if self._phase is _Phase.OPEN:
                    self._pongs.append(chunk)
                return None
            case Flag.PONG:
                _check_token(chunk)
                return Pong(chunk)
            case Flag.CLOSE:
                if self._assembler.is_partial:
                    raise FrameError("the peer closed the channel in the middle of a message")
                return self._on_close(_close_reason(chunk))
            case _:
                assert_never(flag)

    def _on_close(self, reason: str) -> Closed:
        # The reply tells the side that closed first that none of our output was lost.
        if self._phase is _Phase.OPEN:
            self._queue(self._require_open().seal(Flag.CLOSE, b""))
        self._phase = _Phase.CLOSED
        self._pongs.clear()
        self._input.clear()
        return Closed(reason)

    def _fail(self) -> None:
        """Mark the channel as failed and discard its keys and buffers, so none is used again."""
        self._phase = _Phase.FAILED
        self._handshake = None
        self._sealer = None
        self._opener = None
        self._input.clear()
        self._assembler = MessageAssembler()
        self._output.clear()
        self._output_bytes = 0
        self._pongs.clear()

    def _refuse_if_failed(self) -> None:
        if self._phase is _Phase.FAILED:
            raise ChannelUnusable(f"cannot use the encrypted connection: it is {self._phase.value}")

    def _require_open(self) -> FrameSealer:
        if self._phase is not _Phase.OPEN:
            raise ChannelUnusable(f"cannot use the encrypted connection: it is {self._phase.value}")
        assert self._sealer is not None
        return self._sealer

    def _open_sealer(self, message_bytes: int) -> FrameSealer:
        sealer = self._require_open()
        total = self._output_bytes + framed_bytes(message_bytes)
        if total > OUTPUT_BYTES_MAX:
            raise OutputFull(
                f"the send buffer is full: {total} bytes would be waiting, limit {OUTPUT_BYTES_MAX}"
            )
        return sealer

    def _queue(self, wire: bytes) -> None:
        self._output.append(wire)
        self._output_bytes += len(wire)

    def _queue_pongs(self) -> None:
        # Pongs are encrypted only now, so a peer that pings without reading cannot grow the output.
        while self._pongs:
            assert self._sealer is not None
            self._queue(self._sealer.seal(Flag.PONG, self._pongs.popleft()))


def _check_token(chunk: bytes) -> None:
    if len(chunk) != PING_TOKEN_BYTES:
        raise FrameError(
            f"the peer sent a ping token of {len(chunk)} bytes, expected {PING_TOKEN_BYTES}"
        )


def _close_reason(chunk: bytes) -> str:
    if len(chunk) > CLOSE_REASON_BYTES_MAX:
        raise FrameError(
            f"the peer sent a close reason of {len(chunk)} bytes, limit {CLOSE_REASON_BYTES_MAX}"
        )
    try:
        return chunk.decode("utf-8")
    except UnicodeDecodeError as error:
        raise FrameError(f"the peer's close reason is not UTF-8: {error}") from error
