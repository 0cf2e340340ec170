"""The events that a channel reports to its caller."""

from crdt.classes import frozen


@frozen
class HandshakeDone:
    """
    The Noise handshake is complete, but which node the peer is has not been verified yet.

    Check *payload* with `verify_identity` before anything else, including `Channel.take_output`. A
    node that connects to the wrong peer then does not reveal its own identity.

    Attributes:
        remote_static: The peer's X25519 public key, 32 bytes; it has proved that it owns it.
        payload: The peer's handshake payload, at most `PAYLOAD_BYTES_MAX`.
        handshake_hash: 32 bytes, equal on both sides and unique to the connection. Sign it to
            bind a statement to this channel.
    """

    remote_static: bytes
    payload: bytes
    handshake_hash: bytes


@frozen
class Message:
    """One complete, authenticated message from the peer. Messages arrive in the order sent."""

    data: bytes


@frozen
class Pong:
    """The peer has answered a ping; after a burst of pings only the newest are answered."""

    token: bytes


@frozen
class Closed:
    """
    The peer closed the channel, and all its earlier messages have been delivered.

    Attributes:
        reason: Untrusted text from the peer. Escape it before printing it to a terminal.
    """

    reason: str


ChannelEvent = HandshakeDone | Message | Pong | Closed
