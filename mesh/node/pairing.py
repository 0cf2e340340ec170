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
from mesh.node.handshake import Authenticated, ChannelKeys, run_handshake
from mesh.transport import tcp

#: The timeout of each automatic message.
ANSWER_S_MAX: Final = 10.0
#: How long two people may take to compare six digits, possibly by telephone.
CONFIRM_S_MAX: Final = 600.0
#: Unconfirmed codes after which the joining side gives up; each one allows an attacker a guess.
ATTEMPTS_MAX: Final = 3
_READ_BYTES: Final = 16 * 1024
CHANNEL_ERRORS: Final = (ChannelError, trio.BrokenResourceError, trio.ClosedResourceError)


@define(eq=False)
class PairingChannel:
    """An encrypted connection to a machine that is unauthenticated until people compare a code."""

    stream: trio.abc.Stream
    channel: Channel
    handshake_hash: bytes
    _received: deque[bytes] = field(factory=deque)

    @classmethod
    async def begin(cls, stream: trio.abc.Stream, *, outbound: bool) -> PairingChannel:
        """Open an encrypted connection for pairing, with throwaway keys that hide identity."""
        keys = ChannelKeys.create(SeedSigner(os.urandom(32)), p.PAIRING_ID)
        channel = keys.channel(outbound=outbound)
        return cls.over(stream, channel, await run_handshake(stream, channel, keys, expected=None))

    @classmethod
    def over(cls, stream: trio.abc.Stream, channel: Channel, done: Authenticated) -> PairingChannel:
        """Continue on a connection whose handshake is complete."""
        connection = cls(stream, channel, done.handshake_hash)
        connection._received.extend(
            event.data for event in done.early if isinstance(event, Message)
        )
        return connection

    async def send(self, kind: int, *parts: object) -> None:
        self.channel.send(p.encode_pairing(kind, *parts))
        await self.stream.send_all(self.channel.take_output())

    async def receive(self, kind: int, *, within_s: float = ANSWER_S_MAX) -> Sequence[object]:
        """
        Return the fields of the other machine's next pairing message.

        Raises:
            HandshakeFailed: The message is not of type *kind*, does not arrive within *within_s*
                seconds, or the other machine disconnects.
        """
        try:
            with trio.fail_after(within_s):
                while not self._received:
                    data = await self.stream.receive_some(_READ_BYTES)
                    if not data:
                        raise HandshakeFailed("the other machine disconnected during pairing")
                    for event in self.channel.receive(bytes(data)):
                        if isinstance(event, Closed):
                            raise HandshakeFailed("the other machine disconnected during pairing")
                        if isinstance(event, Message):
                            self._received.append(event.data)
        except trio.TooSlowError as error:
            raise HandshakeFailed(
                f"the other machine sent no pairing message within {within_s:g} s"
            ) from error
        return p.decode_pairing(self._received.popleft(), kind)

    async def end(self) -> None:
        """Close the connection to the machine being paired."""
        await trio.aclose_forcefully(self.stream)


@define(eq=False)
class PairingOffer:
    """An existing node's side of admitting a new machine, while people compare a code on both."""

    name: str
    code: str
    _connection: PairingChannel

    @classmethod
    async def to(cls, address: Address, name: str, *, mesh: str, by: str) -> PairingOffer:
        """
        Dial the machine *name* that wants to join, and derive a short code for people to compare.

        *mesh* and *by* are the names of this mesh and this node, which the other machine displays.

        Raises:
            Unavailable: The machine does not respond, or does not follow the pairing protocol.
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
        except (*CHANNEL_ERRORS, tcp.DialError) as error:
            if stream is not None:
                await trio.aclose_forcefully(stream)
            raise Unavailable(
                f"the joining machine {name} does not respond at {tcp.text_of(address)}: {error}",
                hint="check that `mesh join` is still running there",
            ) from error
        return cls(name, p.short_code(connection.handshake_hash, nonce, other), connection)

    async def admit(self, ticket: str) -> None:
        """Send the joining machine its ticket, and wait for its user to confirm the code."""
        try:
            await self._connection.send(p.TICKET, ticket)
            await self._connection.receive(p.WELCOME, within_s=CONFIRM_S_MAX)
        except CHANNEL_ERRORS as error:
            raise Unavailable(
                f"the machine {self.name} was sent a ticket, but did not join: {error}",
                hint="revoke the ticket with `mesh revoke TICKET`, then try again",
            ) from error
        finally:
            await self.end()

    async def end(self) -> None:
        await self._connection.end()


@define(eq=False)
class PairingListener:
    """
    A new machine's side of joining by code comparison: it waits for a mesh node to dial it.

    Attributes:
        confirm: Shows the user the mesh's name, the dialling node's name and a short code, and
            returns whether the code matches the one on that node's screen.
    """

    confirm: Callable[[str, str, str], Awaitable[bool]]
    attempts: int = 0
    _ticket: str = ""

    async def ticket(self, listeners: Sequence[trio.SocketListener]) -> str:
        """
        Wait for a mesh node to connect and send a ticket, and return it.

        The ticket is accepted only after the users of both machines have confirmed that they see
        the same code.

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
                with suppress(*CHANNEL_ERRORS):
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
