"""A new machine's side of a reusable ticket: finding a member that exchanges it."""

from __future__ import annotations

import random
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

import trio
from attrs import evolve

from capability.limits import TICKET_ADDRESSES_MAX
from capability.ticket import Ticket
from crdt.classes import define, field
from mesh.channel import HandshakeFailed
from mesh.channel.pairing import EXCHANGE, EXCHANGED, Exchanged
from mesh.core.addresses import is_tunnel
from mesh.core.errors import Denied, Unavailable, UsageError
from mesh.core.inputs import Address, Found
from mesh.node.clock import wall_ms
from mesh.node.handshake import ChannelKeys, greet
from mesh.node.pairing import PairingChannel
from mesh.node.setup import mesh_in, read_ticket, refuse_expired
from mesh.transport.discovery import FOUND_MAX, Announcement, Discovery
from mesh.transport.routes import DIAL_ERRORS, TCP_ONLY, Routes
from mesh.transport.tcp import Obstacle, text_of

#: How long the other members may still answer after one has refused, since its clock may be wrong.
REFUSED_S: Final = 2.0
#: The mean pause before an address is tried again. It is random, as a fleet starts all at once.
_RETRY_S: Final = 1.0
_NAMED_MAX: Final = 3
_NO_ADMITTER: Final = (
    "a reusable ticket needs a running member that may invite; name one with --peer, or the URL "
    "of a `mesh relay` that it uses with --relay"
)


async def ticket_for(
    home: Path,
    text: str,
    *,
    peers: Sequence[Address] = (),
    mdns: bool = False,
    listen: Sequence[Address] = (),
    routes: Routes = TCP_ONLY,
    timeout_s: float = 60.0,
) -> str:
    """
    Return the ticket to pass to `prepare_join`: *text*, or the one that a member gives for it.

    Only a reusable ticket is exchanged, and only if *home* is not in its mesh yet. Members are
    sought at *peers*, at the ticket's addresses and by mDNS, which stays on loopback if *listen*,
    the node's future addresses, do.

    Raises:
        UsageError: The ticket is mistyped or altered.
        Precondition: It has expired.
        Denied: A member has refused it.
        Unavailable: No member that can admit this machine answered within *timeout_s*.
    """
    ticket, facts = read_ticket(text)
    if not ticket.is_reusable or mesh_in(home) == ticket.mesh:
        return text
    refuse_expired(facts, wall_ms())
    routes = routes.with_ticket(ticket.addresses, [ticket.inviter])
    async with trio.open_nursery() as nursery:
        nursery.cancel_scope.deadline = trio.current_time() + timeout_s
        search = _Search(ticket, ChannelKeys.create(ticket.signer(), ticket.mesh), routes, nursery)
        for address in (*peers, *routes.first_addresses()):
            search.add(address)
        if mdns:
            silent = Announcement(ticket.mesh, facts.join_key, tuple(listen), is_published=False)
            nursery.start_soon(Discovery(lambda _: silent, search.found, lambda _: None).run)
    return search.result(timeout_s)


@define(eq=False)
class _Search:
    """Dials all addresses at once, but asks one member at a time, since each answer is a grant."""

    ticket: Ticket
    keys: ChannelKeys
    routes: Routes
    nursery: trio.Nursery
    _asking: trio.Lock = field(factory=trio.Lock)
    _problems: dict[Address, str] = field(factory=dict)
    _reached: set[Address] = field(factory=set)
    _refusal: str = ""
    _remedy: str = ""
    _exchanged: str = field(default="", repr=False)

    def add(self, address: Address) -> None:
        if address not in self._problems and len(self._problems) < FOUND_MAX:
            self._problems[address] = "no answer"
            self.nursery.start_soon(self._keep_trying, address)

    async def found(self, item: Found) -> None:
        self.add(item.address)

    async def _keep_trying(self, address: Address) -> None:
        while not self._refusal:
            try:
                handshake = partial(greet, self.keys, None)
                stream, (channel, member), _ = await self.routes.connect(address, handshake)
                async with stream:
                    # The member waits only briefly for the end of the handshake.
                    await stream.send_all(channel.take_output())
                    async with self._asking:
                        await self._ask(PairingChannel.over(stream, channel, member), address)
            except (*DIAL_ERRORS, UsageError) as error:
                self._problems[address] = str(error) or type(error).__name__
                self._remedy = error.remedy if isinstance(error, Obstacle) else self._remedy
            if not self._refusal:
                await trio.sleep(_RETRY_S * random.uniform(0.5, 1.5))  # noqa: S311

    async def _ask(self, connection: PairingChannel, address: Address) -> None:
        self._reached.add(address)
        await connection.send(EXCHANGE, self.ticket.grant)
        try:
            outcome, text = await connection.receive(EXCHANGED)
        except HandshakeFailed:
            raise HandshakeFailed("it is busy, or has not received the ticket's record") from None
        scope = self.nursery.cancel_scope
        if outcome == Exchanged.TICKET:
            fresh, _ = read_ticket(str(text))
            if fresh.mesh != self.ticket.mesh or fresh.is_reusable:
                raise HandshakeFailed("it sent no ordinary ticket of this mesh")
            first = self.routes.for_ticket(address) or address
            listed = (first, *fresh.addresses, *self.ticket.addresses)
            addresses = tuple(dict.fromkeys(listed))
            self._exchanged = evolve(fresh, addresses=addresses[:TICKET_ADDRESSES_MAX]).encode()
            scope.cancel()
        elif outcome == Exchanged.REFUSED:
            self._refusal = f"a member refused this node: {text:.400}"
            scope.deadline = min(scope.deadline, trio.current_time() + REFUSED_S)
        else:
            self._problems[address] = f"{text:.200}"

    def result(self, timeout_s: float) -> str:
        if self._exchanged:
            return self._exchanged
        if self._refusal:
            raise Denied(self._refusal, hint="ask a member for a new ticket: mesh invite")
        named = sorted(self._problems, key=lambda at: (at not in self._reached, not is_tunnel(at)))
        tried = "; ".join(f"{text_of(at)} ({self._problems[at]})" for at in named[:_NAMED_MAX])
        raise Unavailable(
            f"no member admitted this machine within {timeout_s:g} s: "
            f"{tried or 'no address is known'}",
            hint=self._remedy if self._remedy and not self._reached else _NO_ADMITTER,
        )
