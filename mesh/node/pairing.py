"""
Both ends of pairing, which admits a machine on the local network without copying a ticket.

The member dials, and only at a person's request, so pairing gives strangers no way to reach a node.
The joining side limits the attempts, because enough guesses would find a matching code.

Source: `mesh.channel.pairing`.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

import trio

from capability.keys import SeedSigner
from crdt.classes import define, field
from mesh.channel import Channel, ChannelError, Closed, HandshakeFailed, Message
from mesh.channel import pairing as p
from mesh.core.errors import Denied, Unavailable
from mesh.core.inputs import Address
from mesh.node.handshake import ChannelKeys, run_handshake
from mesh.transport import tcp

#: The timeout of each automatic message.
ANSWER_S_MAX: Final = 10.0
#: How long two people may take to compare six digits, possibly by telephone.
CONFIRM_S_MAX: Final = 600.0
#: Unconfirmed codes after which the joining side gives up; each one allows an attacker a guess.
ATTEMPTS_MAX: Final = 3
_READ_BYTES: Final = 16 * 1024
_CHANNEL_ERRORS: Final = (ChannelError, trio.BrokenResourceError, trio.ClosedResourceError)


@define(eq=False)
class PairingChannel:
    """An encrypted channel to an unauthenticated machine."""

    stream: trio.abc.Stream
    channel: Channel
    handshake_hash: bytes
    _received: deque[bytes] = field(factory=deque)

    @classmethod
    async def begin(cls, stream: trio.abc.Stream, *, outbound: bool) -> PairingChannel:
        """Perform the handshake with single-use keys, which reveal no identity."""
        keys = ChannelKeys.create(SeedSigner(os.urandom(32)), p.PAIRING_ID)
        channel = keys.channel(outbound=outbound)
        done = await run_handshake(stream, channel, keys, expected=None)
        connection = cls(stream, channel, done.handshake_hash)
        connection._received.extend(
            event.data for event in done.early if isinstance(event, Message)
        )
        return connection

    async def send(self, kind: int, *parts: object) -> None:
        self.channel.send(p.encode_pairing(kind, *parts))
        await self.stream.send_all(self.channel.take_output())

    async def receive(self, kind: int, *, within_s: float = ANSWER_S_MAX) -> Sequence[object]:
        """Return the next message, which must be of this kind. Raises HandshakeFailed."""
        try:
            with trio.fail_after(within_s):
                while not self._received:
                    data = await self.stream.receive_some(_READ_BYTES)
                    if not data:
                        raise HandshakeFailed("the other machine disconnected")
                    for event in self.channel.receive(bytes(data)):
                        if isinstance(event, Closed):
                            raise HandshakeFailed("the other machine disconnected")
                        if isinstance(event, Message):
                            self._received.append(event.data)
        except trio.TooSlowError as error:
            raise HandshakeFailed(f"no message within {within_s:g} s") from error
        return p.decode_pairing(self._received.popleft(), kind)

    async def end(self) -> None:
        """Close the connection."""
        await trio.aclose_forcefully(self.stream)


@define(eq=False)
class PairingOffer:
    """The member's side of a pairing, waiting for a person to compare the code."""

    name: str
    code: str
    _connection: PairingChannel

    @classmethod
    async def to(cls, address: Address, name: str, *, mesh: str, by: str) -> PairingOffer:
        """
        Dial the joining node *name* and derive a shared code.

        Raises:
            Unavailable: It does not answer, or does not follow the pairing protocol.
        """
        stream = None
        try:
            stream = await tcp.dial(address)
            connection = await PairingChannel.begin(stream, outbound=True)
            nonce = os.urandom(p.PAIRING_NONCE_BYTES)
            await connection.send(p.OFFER, p.commitment(connection.handshake_hash, nonce), mesh, by)
            (other,) = await connection.receive(p.ANSWER)
            assert isinstance(other, bytes)
            await connection.send(p.REVEAL, nonce)
        except (*_CHANNEL_ERRORS, tcp.DialError) as error:
            if stream is not None:
                await trio.aclose_forcefully(stream)
            raise Unavailable(
                f"{name} does not answer at {tcp.text_of(address)}: {error}",
                hint="check that `mesh join` is still running there",
            ) from error
        return cls(name, p.short_code(connection.handshake_hash, nonce, other), connection)

    async def admit(self, ticket: str) -> None:
        """Send the ticket, and wait until the person at the other machine has also confirmed."""
        try:
            await self._connection.send(p.TICKET, ticket)
            await self._connection.receive(p.WELCOME, within_s=CONFIRM_S_MAX)
        except _CHANNEL_ERRORS as error:
            raise Unavailable(
                f"{self.name} did not join: {error}",
                hint="revoke the ticket with `mesh revoke TICKET`, then try again",
            ) from error
        finally:
            await self.end()

    async def end(self) -> None:
        await self._connection.end()


@define(eq=False)
class PairingListener:
    """
    The joining side of a pairing, which waits for a member to dial it.

    Attributes:
        agrees: Shows the user the mesh, member and code, and returns whether the codes match.
    """

    confirm: Callable[[str, str, str], Awaitable[bool]]
    attempts: int = 0
    _ticket: str = ""

    async def ticket(self, listeners: Sequence[trio.SocketListener]) -> str:
        """
        Wait until a member has dialled and both people have confirmed; return the ticket.

        Raises:
            Denied: `ATTEMPTS_MAX` codes went unconfirmed, so an attacker may be guessing.
        """
        limiter = trio.CapacityLimiter(1)

        async def serve(stream: trio.SocketStream) -> None:
            if limiter.available_tokens == 0:
                # A person can compare only one code at a time.
                await trio.aclose_forcefully(stream)
                return
            async with limiter:
                # A peer that disconnects may try again; any guess has already been counted.
                with suppress(*_CHANNEL_ERRORS):
                    self._ticket = await self._answer(stream)
                await trio.aclose_forcefully(stream)
            if self._ticket or self.attempts >= ATTEMPTS_MAX:
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            await tcp.serve(listeners, serve, nursery)
        if not self._ticket:
            raise Denied(
                f"{ATTEMPTS_MAX} join codes were not confirmed, so this node has stopped "
                "accepting join requests",
                hint=(
                    "a machine on this network may be guessing codes; use a ticket instead: mesh "
                    "invite"
                ),
            )
        return self._ticket

    async def _answer(self, stream: trio.SocketStream) -> str:
        connection = await PairingChannel.begin(stream, outbound=False)
        public_nonce, mesh, by = await connection.receive(p.OFFER)
        assert isinstance(public_nonce, bytes) and isinstance(mesh, str) and isinstance(by, str)
        # From here on the peer knows the code, and could disconnect to try for another.
        self.attempts += 1
        nonce = os.urandom(p.PAIRING_NONCE_BYTES)
        await connection.send(p.ANSWER, nonce)
        (other,) = await connection.receive(p.REVEAL)
        assert isinstance(other, bytes)
        p.check_commitment(public_nonce, connection.handshake_hash, other)
        if not await self.confirm(mesh, by, p.short_code(connection.handshake_hash, other, nonce)):
            return ""
        (ticket,) = await connection.receive(p.TICKET, within_s=CONFIRM_S_MAX)
        await connection.send(p.WELCOME)
        return str(ticket)
