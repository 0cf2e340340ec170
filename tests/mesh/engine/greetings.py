"""The credentials with which a peer greets an engine."""

from __future__ import annotations

from capability import permissions
from capability.entry import Entry
from capability.keys import SeedSigner
from capability.ticket import Ticket
from crdt.hlc import pack
from mesh.gossip.messages import Join
from tests.mesh.replica.raw_writer import RawWriter
from tests.mesh.replica.world import Mesh, seed
from tests.mesh.swarm.caller import Caller
from tests.mesh.swarm.world import World

NEW = SeedSigner(seed("new"))


def join_hand(world: World, ticket: Ticket) -> RawWriter:
    """Return a signer of entries for a ticket's key, with an empty log."""
    return RawWriter(
        ticket.signer(), Mesh(SeedSigner(seed("ann")), world.mesh.genesis), ticket.grant
    )


def stamped(world: World) -> dict[str, object]:
    return {"hlc": pack(world.hosts["ann"].now.wall_ms, 1)}


def grant_of(world: World, ticket: Ticket, to: bytes = NEW.public, **what: object) -> Entry:
    """Return the member grant that a ticket's bearer issues, with fields overridden."""
    made = {"perms": permissions.MEMBER, "max_depth": 8} | what
    return join_hand(world, ticket).grant(to, entry=stamped(world), **made)


def join_of(caller: Caller, ticket: Ticket, *more: Entry) -> Join:
    chain = (*ticket.chain, *(entry.encode() for entry in more))
    return Join(chain, caller.proof(ticket.signer()))
