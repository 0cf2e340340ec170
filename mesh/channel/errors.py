"""
Channel exceptions, grouped by which side is at fault.

Input from a peer raises only `HandshakeFailed` or `FrameError`, and both end the channel. A local
bug or limit raises `ChannelUnusable`, `MessageTooLarge` or `OutputFull`. After these three, nothing
was queued and the channel is unchanged.
"""

from mesh.channel.events import ChannelEvent


class ChannelError(Exception):
    """
    Base class of this package's exceptions.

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
    """The handshake succeeded, but with a different member than the one that was dialled."""


class OwnNode(HandshakeFailed):
    """The node dialled itself, because its own address was listed as a peer's."""


class FrameError(ChannelError):
    """A frame is invalid, or the stream ended without an authenticated close."""


class NoiseError(ChannelError):
    """A step of Noise failed. `Channel` turns it into `HandshakeFailed` or `FrameError`."""


class ChannelUnusable(ChannelError):
    """The channel is not open yet, is closed, or failed earlier."""


class MessageTooLarge(ChannelError):
    """A message or close reason exceeds its limit and can never be sent."""


class OutputFull(ChannelError):
    """Too much output is pending. Write it, wait for the peer to read, and retry."""
