"""
The connection handshake, in which both ends prove their keys, with a timeout per message.

Source: docs/development/formats/wire.md; the size limits are in `mesh.channel.channel`.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Final

import trio

from capability.ids import NodeKey
from capability.keys import Signer
from crdt.classes import field, frozen
from mesh.channel import (
    Channel,
    ChannelEvent,
    HandshakeDone,
    HandshakeFailed,
    OtherNode,
    OwnNode,
    identity_payload,
    prologue,
    static_public,
    verify_identity,
)
from mesh.core.status_texts import COPY_RUNS_THERE

#: The timeout of a whole handshake, which normally takes 1.5 round trips.
HANDSHAKE_S_MAX: Final = 5.0
#: The timeout of each message from an inbound peer, so that an idle one frees its slot sooner. A
#: dialled peer may be busy in its engine, and gets the whole handshake timeout.
HANDSHAKE_MESSAGE_S_MAX: Final = 2.0
#: Bytes per read, more than any handshake message.
_READ_BYTES: Final = 1024


@frozen
class ChannelKeys:
    """
    The keys with which this process authenticates itself in Noise handshakes with peers.

    The Noise static key is generated for each process, and signed with the node's identity key.
    """

    mesh_id: bytes
    node_key: NodeKey
    payload: bytes = field(repr=False)
    static_public: bytes
    _static_key: bytes = field(repr=False)

    @classmethod
    def create(cls, signer: Signer, mesh_id: bytes) -> ChannelKeys:
        """Generate a Noise static key, and sign it with the node's identity key (*signer*)."""
        static_key = os.urandom(32)
        public = static_public(static_key)
        payload = identity_payload(
            node_key=signer.public,
            sign=signer.sign,
            mesh_id=mesh_id,
            static_public=public,
        )
        return cls(mesh_id, signer.public, payload, public, static_key)

    def channel(self, *, outbound: bool) -> Channel:
        """Create the Noise state for one new peer connection, with a fresh ephemeral key."""
        make = Channel.initiator if outbound else Channel.responder
        return make(
            prologue=prologue(self.mesh_id),
            static_key=self._static_key,
            ephemeral_key=os.urandom(32),
            payload=self.payload,
        )


@frozen
class Authenticated:
    """
    The result of a successful handshake: the peer's verified key and the handshake hash.

    *early* contains any messages that arrived in the same read as the end of the handshake.
    """

    peer: NodeKey
    handshake_hash: bytes
    early: tuple[ChannelEvent, ...]


async def run_handshake(
    stream: trio.abc.Stream,
    channel: Channel,
    keys: ChannelKeys,
    *,
    expected: NodeKey | None,
    message_s_max: float = HANDSHAKE_S_MAX,
) -> Authenticated:
    """
    Perform the Noise handshake on a new connection, and verify the identity of the peer.

    Args:
        stream: The connection.
        channel: This side's Noise state for the connection.
        keys: The keys that authenticate this process.
        expected: The public key that the peer must have; None accepts any node.
        message_s_max: The timeout of each message from the peer, however it is fragmented.

    Raises:
        HandshakeFailed: The peer is too slow, belongs to another mesh, is not *expected*, or has
            this node's own key.
        trio.BrokenResourceError: The connection broke.
    """
    try:
        with trio.fail_after(HANDSHAKE_S_MAX), trio.fail_after(message_s_max) as next_message:
            while True:
                output = channel.take_output()
                if output:
                    await stream.send_all(output)
                    next_message.deadline = trio.current_time() + message_s_max
                data = await stream.receive_some(_READ_BYTES)
                if not data:
                    channel.end_of_stream()
                events = channel.receive(bytes(data))
                if events:
                    # Check before sending more, so that a wrong peer does not learn who dialled it.
                    return _authenticate(events, keys, expected)
    except trio.TooSlowError as error:
        raise HandshakeFailed(
            f"the peer completed no handshake within {HANDSHAKE_S_MAX:g} s, or took over "
            f"{message_s_max:g} s for one of its messages"
        ) from error


async def greet(
    keys: ChannelKeys, expected: NodeKey | None, stream: trio.abc.Stream
) -> tuple[Channel, Authenticated]:
    """Perform the dialling side's handshake; see `run_handshake`."""
    channel = keys.channel(outbound=True)
    return channel, await run_handshake(stream, channel, keys, expected=expected)


def _authenticate(
    events: Sequence[ChannelEvent], keys: ChannelKeys, expected: NodeKey | None
) -> Authenticated:
    done = events[0]
    assert isinstance(done, HandshakeDone), done
    peer = verify_identity(done.payload, mesh_id=keys.mesh_id, static_public=done.remote_static)
    if peer == keys.node_key:
        if done.remote_static == keys.static_public:
            raise OwnNode("the dialled address is this node's own, so it connected to itself")
        raise HandshakeFailed(COPY_RUNS_THERE)
    if expected is not None and peer != expected:
        raise OtherNode(
            f"node {peer.hex()[:8]} answered at that address, but {expected.hex()[:8]} was expected"
        )
    return Authenticated(peer, done.handshake_hash, tuple(events[1:]))
