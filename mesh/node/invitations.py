"""
A member's side of tickets: issuing them, and exchanging a reusable one for an ordinary one.

The bearer of a reusable ticket dials with the ticket's key as its identity, so the handshake is its
proof. That connection never reaches the engine.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from itertools import chain, zip_longest
from typing import TYPE_CHECKING, Final

import trio

from capability.bodies import CAVEAT_CHILD_PERMS, CAVEAT_GRANTS, CAVEAT_ISSUE_BEFORE, JOIN
from capability.errors import CapabilityError
from capability.ids import WorknodeId
from capability.keys import SEED_BYTES, SeedSigner
from capability.limits import CHAIN_DEPTH_MAX, TICKET_ADDRESSES_MAX
from capability.permissions import DELEGATE, EXECUTE, READ
from capability.ticket import Ticket, reusable_audience
from crdt.classes import define, field
from mesh.channel import Channel
from mesh.channel.pairing import EXCHANGE, EXCHANGED, Exchanged
from mesh.core.addresses import is_private, text_of
from mesh.core.effects import Log
from mesh.core.errors import MeshError
from mesh.core.inputs import Address
from mesh.core.limits import ADDRESSES_MAX
from mesh.engine.hello import is_member
from mesh.node.handshake import Authenticated
from mesh.replica.authority.reusable import WITHHELD, Reusable, Terms
from mesh.replica.transient import lasting_members
from mesh.replica.write.grants import may_issue, scopes_under
from mesh.transport.tcp import is_loopback
lazy from mesh.node.pairing import CHANNEL_ERRORS, PairingChannel

if TYPE_CHECKING:
    from mesh.node.node import Node

#: How long an exchanged ticket is valid. It is used at once, but by another machine's clock.
EXCHANGED_MS: Final = 15 * 60_000
#: Exchanges in progress. Further bearers are disconnected, and try again. A guess.
EXCHANGES_MAX: Final = 64


def delegable(node: Node, perms: int, scopes: Sequence[WorknodeId]) -> int:
    """Return *perms*, without EXECUTE unless this node may delegate it. No task needs that bit."""
    replica = node.replica
    has_all = any(
        may_issue(own, perms & ~READ) and scopes_under(own, scopes, replica.store) is not None
        for own in replica.writer.session_grants.candidates(b"", node.now())
    )
    return perms if has_all else perms & ~EXECUTE


async def issue_ticket(
    node: Node, terms: Terms, addresses: Sequence[Address], *, is_reusable: bool = False
) -> str:
    """
    Create and encode a ticket. Raises Denied if this node may not delegate its rights.

    Each has its own key, because two nodes that signed with the same key would fork its log.
    """
    seed = os.urandom(SEED_BYTES)
    perms = delegable(node, terms.perms, terms.scopes)
    key = SeedSigner(seed).public
    grant = await node.issue_grant(
        reusable_audience(key) if is_reusable else key,
        akind=JOIN,
        scopes=terms.scopes,
        # The join key needs DELEGATE to pass the role on, even if the role itself lacks it.
        perms=perms | DELEGATE,
        max_depth=CHAIN_DEPTH_MAX,
        exp_ms=terms.exp_ms,
        caveats=(
            (CAVEAT_CHILD_PERMS, perms & ~WITHHELD if is_reusable else perms),
            (CAVEAT_GRANTS, 0 if is_reusable else 1),
            (CAVEAT_ISSUE_BEFORE, terms.before_ms),
            *terms.caveats,
        ),
        label=terms.label,
    )
    assert isinstance(grant, bytes)
    replica = node.replica
    return Ticket(
        mesh=replica.mesh_id,
        inviter=replica.author,
        grant=grant,
        seed=seed,
        exp_ms=terms.before_ms,
        addresses=tuple(addresses[:TICKET_ADDRESSES_MAX]),
        name=replica.name,
        chain=replica.port.chain_of(grant),
        is_reusable=is_reusable,
    ).encode()


def member_addresses(node: Node) -> list[Address]:
    """
    Return the addresses for a ticket: those of this node and of its permanent peers.

    Those at which this node has reached a peer come first, and loopback addresses last. If there
    are too many, this node keeps its share, and each peer's best ones fill the rest. Addresses on
    a `mesh relay` include its token.
    """
    lasting = set(lasting_members(node.replica.entry_store))
    peers = [view for view in node.known_peers() if view.node in lasting]
    peers.sort(key=lambda view: (view.state != "connected", not view.reached_at))
    reached = {at for view in peers for at in view.reached_at if not is_loopback(at[0])}
    own = node.advertised
    ranked = filter(None, chain.from_iterable(zip_longest(*(view.addresses for view in peers))))
    others = [address for address in dict.fromkeys(ranked) if address not in own]
    # Private addresses abound, and must not displace the one that works from anywhere.
    others.sort(key=lambda address: is_loopback(address[0]) or is_private(text_of(address)))
    listed = (*own[:ADDRESSES_MAX], *others, *own[ADDRESSES_MAX:])
    found = [address for address in listed if node.routes.for_ticket(address)]
    del found[TICKET_ADDRESSES_MAX:]
    found.sort(key=lambda address: (is_loopback(address[0]), address not in reached))
    return [*filter(None, map(node.routes.for_ticket, found))]


@define(eq=False)
class Admitter:
    """Answers the bearers of reusable tickets."""

    node: Node
    _limiter: trio.CapacityLimiter = field(factory=lambda: trio.CapacityLimiter(EXCHANGES_MAX))

    async def serve(self, stream: trio.abc.Stream, channel: Channel, caller: Authenticated) -> bool:
        """Answer and disconnect *caller* if it is such a bearer, and return whether it is."""
        # Any member can record any key, which must not divert another member's connections.
        if not self._records(caller) or is_member(self.node.replica, caller.peer, self.node.now()):
            return False
        connection = PairingChannel.over(stream, channel, caller)
        try:
            if self._limiter.available_tokens:
                async with self._limiter:
                    with suppress(*CHANNEL_ERRORS):
                        (grant,) = await connection.receive(EXCHANGE)
                        outcome, text = await self._exchange(self._records(caller).get(grant))
                        await connection.send(EXCHANGED, int(outcome), text)
        finally:
            await connection.end()
        return True

    def _records(self, caller: Authenticated) -> dict[object, Reusable]:
        held = self.node.replica.entry_store.ledger.grants_held(reusable_audience(caller.peer))
        return {record.act.id: record for record in map(Reusable.of, held) if record}

    async def _exchange(self, record: Reusable | None) -> tuple[Exchanged, str]:
        node = self.node
        replica = self.node.replica
        now = self.node.now()
        if record is None or not record.act.is_settled:
            return Exchanged.UNABLE, "it has not received the ticket's record"
        fields = (("id", record.act.id.hex()[:8]),)
        if refusal := record.refusal(replica.entry_store.ledger, now.wall_ms):
            node.log(Log("warning", "ticket.refused", (*fields, ("reason", refusal))))
            return Exchanged.REFUSED, refusal
        own = replica.writer.session_grants.candidates(b"", now)
        if not any(record.may_be_admitted_under(grant, replica.store) for grant in own):
            return Exchanged.UNABLE, "it may not delegate the ticket's permissions"
        try:
            terms = record.exchanged(now.wall_ms, EXCHANGED_MS)
            ticket = await issue_ticket(node, terms, member_addresses(node))
        except (MeshError, CapabilityError, OSError) as error:
            return Exchanged.UNABLE, str(error)
        node.log(Log("info", "ticket.exchanged", fields))
        return Exchanged.TICKET, ticket
