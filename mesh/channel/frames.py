"""
Framing: splitting messages into encrypted frames on a byte stream, and reassembling them.

On the wire, a frame is a length (u16, big-endian) followed by that many bytes, also during the
handshake. After the handshake those bytes are a ciphertext of one flag byte and a chunk:

    0 LAST   the last or only part of a message     3 PONG   the echo, 8 bytes
    1 MORE   an earlier part, never empty           4 CLOSE  reason, UTF-8 ≤ 200 bytes
    2 PING   8 bytes to be echoed

PING and PONG may appear between the parts of a message; CLOSE may not. Each direction has its own
cipher and rekeys after every `REKEY_FRAMES` frames of any kind, so both sides change keys at the
same frame without signalling.

Differs: there is no time-based rekeying, which would need a clock and a frame to announce it. A
    driver that wants new keys can reconnect.
"""

from collections.abc import Iterator
from enum import IntEnum
from typing import Final

from crdt.classes import define, field
from mesh.channel.errors import FrameError, NoiseError
from mesh.channel.noise import NOISE_MESSAGE_BYTES_MAX, TAG_BYTES, CipherState

LENGTH_BYTES: Final = 2
#: A frame holds one Noise message.
FRAME_BYTES_MAX: Final = NOISE_MESSAGE_BYTES_MAX
# A transport frame holds at least its flag.
FRAME_BYTES_MIN: Final = TAG_BYTES + 1
CHUNK_BYTES_MAX: Final = FRAME_BYTES_MAX - FRAME_BYTES_MIN
# An estimate: four of the largest entries.
MESSAGE_BYTES_MAX: Final = 1 << 20
PING_TOKEN_BYTES: Final = 8
CLOSE_REASON_BYTES_MAX: Final = 200
# Far below the limit of ChaCha20-Poly1305: at 64 KiB per frame, 64 GiB under one key.
REKEY_FRAMES: Final = 1 << 20


class Flag(IntEnum):
    """The type of a transport frame."""

    LAST = 0
    MORE = 1
    PING = 2
    PONG = 3
    CLOSE = 4


_FLAGS: Final = tuple(Flag)


def frame(content: bytes) -> bytes:
    """Return *content* with a length prefix."""
    return len(content).to_bytes(LENGTH_BYTES, "big") + content


def chunks(message: bytes) -> Iterator[tuple[Flag, bytes]]:
    """Split *message* into frame-sized chunks, each flagged as the last one or not."""
    last = max(len(message) - 1, 0) // CHUNK_BYTES_MAX * CHUNK_BYTES_MAX
    for start in range(0, last, CHUNK_BYTES_MAX):
        yield Flag.MORE, message[start : start + CHUNK_BYTES_MAX]
    yield Flag.LAST, message[last:]


def framed_bytes(message_bytes: int) -> int:
    """Return how many bytes a message of this length takes once it is framed and encrypted."""
    frames = max(-(-message_bytes // CHUNK_BYTES_MAX), 1)
    return message_bytes + frames * (LENGTH_BYTES + FRAME_BYTES_MIN)


@define(eq=False)
class FrameBuffer:
    """Splits received bytes into length-prefixed frames. Once drained, it holds less than one."""

    _data: bytearray = field(factory=bytearray, repr=False)

    def push(self, data: bytes) -> None:
        """Append bytes received from the socket to the frame buffer."""
        self._data += data

    def length(self) -> int | None:
        """Return the declared length of the next frame, or None if it has not arrived."""
        if len(self._data) < LENGTH_BYTES:
            return None
        return int.from_bytes(self._data[:LENGTH_BYTES], "big")

    def pop(self) -> bytes | None:
        """Remove and return the next frame's content, or None if it is incomplete."""
        length = self.length()
        if length is None or len(self._data) < LENGTH_BYTES + length:
            return None
        end = LENGTH_BYTES + length
        with memoryview(self._data) as view:
            content = bytes(view[LENGTH_BYTES:end])
        # Deleting at the front of a bytearray moves no bytes, so this is linear over a stream.
        del self._data[:end]
        return content

    def clear(self) -> None:
        """Discard the buffered bytes."""
        self._data.clear()

    def __len__(self) -> int:
        return len(self._data)


@define(eq=False)
class FrameSealer:
    """Encrypts the frames of one direction."""

    _cipher: CipherState
    _rekey_frames: int

    def seal(self, flag: Flag, chunk: bytes) -> bytes:
        """Encrypt a frame's type and payload, and return them with a length prefix."""
        assert len(chunk) <= CHUNK_BYTES_MAX, f"chunk of {len(chunk)} bytes"
        content = self._cipher.encrypt(b"", bytes((flag,)) + chunk)
        if self._cipher.nonce % self._rekey_frames == 0:
            self._cipher.rekey()
        return frame(content)


@define(eq=False)
class FrameOpener:
    """Decrypts a connection's incoming frames, which must arrive in order."""

    _cipher: CipherState
    _rekey_frames: int

    def open(self, content: bytes) -> tuple[Flag, bytes]:
        """
        Decrypt a received frame, and return its type and payload.

        Raises:
            FrameError: It is forged, modified, replayed or out of order, or has an unknown type.
        """
        try:
            plaintext = self._cipher.decrypt(b"", content)
        except NoiseError as error:
            raise FrameError(
                f"cannot decrypt the peer's frame of {len(content)} bytes: {error}"
            ) from error
        if self._cipher.nonce % self._rekey_frames == 0:
            self._cipher.rekey()
        if plaintext[0] >= len(_FLAGS):
            raise FrameError(
                f"the peer's frame has the unknown flag {plaintext[0]} as its type, "
                f"expected at most {len(_FLAGS) - 1}"
            )
        return _FLAGS[plaintext[0]], plaintext[1:]


@define(eq=False)
class MessageAssembler:
    """Reassembles a message of at most `MESSAGE_BYTES_MAX` from its chunks."""

    _parts: bytearray = field(factory=bytearray, repr=False)

    @property
    def is_partial(self) -> bool:
        """Whether some chunks of a message have arrived, but not yet its last one."""
        return bool(self._parts)

    def __len__(self) -> int:
        return len(self._parts)

    def add(self, flag: Flag, chunk: bytes) -> bytes | None:
        """
        Add a received chunk to the message that is being reassembled.

        Returns:
            The complete message, if this was its last chunk.

        Raises:
            FrameError: The message exceeds its limit, or a chunk before the last is empty.
        """
        size = len(self._parts) + len(chunk)
        if size > MESSAGE_BYTES_MAX:
            raise FrameError(
                f"the peer sent a message of {size} bytes or more, limit {MESSAGE_BYTES_MAX}"
            )
        if flag is Flag.MORE:
            # Empty chunks would let a peer prolong one message indefinitely.
            if not chunk:
                raise FrameError("the peer sent an empty part before the end of a message")
            self._parts += chunk
            return None
        if not self._parts:
            return chunk
        self._parts += chunk
        message = bytes(self._parts)
        self._parts = bytearray()
        return message
