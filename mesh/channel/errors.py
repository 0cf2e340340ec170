"""
Channel exceptions, grouped by which side is at fault.

Input from a peer raises only `HandshakeFailed` or `FrameError`, and both end the channel. A local
bug or limit raises `ChannelUnusable`, `MessageTooLarge` or `OutputFull`. After these three, nothing
was queued and the channel is unchanged.
"""

from mesh.channel.events import ChannelEvent


class ChannelError(Exception):
    """
    Base class of errors on an encrypted connection to a peer.

    Attributes:
        events: The events that `Channel.receive` authenticated before the failure, in order. A
            chunk may contain valid frames before the invalid one, and delivery must not depend
            on how the stream was split.
    """

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.events: tuple[ChannelEvent, ...] = ()


class HandshakeFailed(ChannelError):
    """The peer has the wrong identity, belongs to another mesh, or uses another protocol."""


class OtherNode(HandshakeFailed):
    """The handshake succeeded, but with a different node than the one expected at that address."""


class OwnNode(HandshakeFailed):
    """The node connected to itself, because its own address was listed as a peer's."""


class FrameError(ChannelError):
    """A peer sent an invalid encrypted frame, or disconnected without an authenticated close."""


class NoiseError(ChannelError):
    """A Noise protocol step failed. `Channel` reports it as `HandshakeFailed` or `FrameError`."""


class ChannelUnusable(ChannelError):
    """The encrypted connection cannot be used: it is not open yet, is closed, or has failed."""


class MessageTooLarge(ChannelError):
    """A message, or the reason for closing a connection, is over its size limit and is not sent."""


class OutputFull(ChannelError):
    """The connection's send buffer is full. Flush it, wait for the peer to read, and retry."""
