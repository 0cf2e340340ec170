"""
The secure channel between two nodes: Noise XX, framing, and node identity.

Nodes connect over networks that others can read and alter, and an address does not say which node
answers. The channel encrypts a connection, and proves which key is at its other end.

A connection starts with a three-message handshake (`noise`) that gives each direction its own key.
Inside it, each side proves which node it is by signing its channel key with its node key
(`identity`). After that, messages travel as encrypted, length-prefixed `frames`. `pairing` lets two
machines without a ticket authenticate a channel by comparing a short code.

The package is pure and synchronous: it has no sockets, clock or randomness. `channel.Channel` takes
received bytes and returns `events` and bytes to send, and the caller does the I/O. `errors`
separates a peer's faults, which end the channel, from the caller's.
"""

from mesh.channel.channel import (
    OUTPUT_BYTES_MAX,
    PAYLOAD_BYTES_MAX,
    PONGS_WAITING_MAX,
    Channel,
)
from mesh.channel.errors import (
    ChannelError,
    ChannelUnusable,
    FrameError,
    HandshakeFailed,
    MessageTooLarge,
    OtherNode,
    OutputFull,
    OwnNode,
)
from mesh.channel.events import ChannelEvent, Closed, HandshakeDone, Message, Pong
from mesh.channel.frames import (
    CLOSE_REASON_BYTES_MAX,
    MESSAGE_BYTES_MAX,
    PING_TOKEN_BYTES,
    REKEY_FRAMES,
)
from mesh.channel.identity import (
    PROTOCOL_PROLOGUE,
    identity_payload,
    prologue,
    verify_identity,
)
from mesh.channel.noise import static_public

__all__ = [
    "CLOSE_REASON_BYTES_MAX",
    "MESSAGE_BYTES_MAX",
    "OUTPUT_BYTES_MAX",
    "PAYLOAD_BYTES_MAX",
    "PING_TOKEN_BYTES",
    "PONGS_WAITING_MAX",
    "PROTOCOL_PROLOGUE",
    "REKEY_FRAMES",
    "Channel",
    "ChannelError",
    "ChannelEvent",
    "ChannelUnusable",
    "Closed",
    "FrameError",
    "HandshakeDone",
    "HandshakeFailed",
    "Message",
    "MessageTooLarge",
    "OtherNode",
    "OutputFull",
    "OwnNode",
    "Pong",
    "identity_payload",
    "prologue",
    "static_public",
    "verify_identity",
]
