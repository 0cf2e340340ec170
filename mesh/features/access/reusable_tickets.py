"""Listing reusable tickets, and carrying an inviter's revocation to the machines it let in."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from itertools import count
from typing import Final, TypedDict

import trio
from attrs import evolve

from capability.ids import NodeKey
from mesh.core.inputs import Revoke
from mesh.features.access.removal import worth_revoking
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.operations.context import Context
from mesh.replica.authority.reusable import (
    Reusable,
    exchanged_for,
    possible_admitters,
    reusable_tickets,
)
from mesh.replica.transient import current_members
from mesh.worknode.lookup.names import path_of
from mesh.worknode.syntax.text import iso

#: How long `invite` and `revoke` wait for connected admitters to receive their entry. A guess.
REACH_S: Final = 3.0
_POLL_S: Final = 0.5
_QUIET_S: Final = 600.0
#: Revocations per request, so that the node answers others in between.
_REVOKED_AT_ONCE: Final = 32


class TicketView(TypedDict):
    """A reusable ticket that is valid; `admitted` counts its unrevoked uses that are known here."""

    id: str
    role: str
    under: list[str]
    ephemeral: bool
    inviter: str
    expires_at: str
    admitted: int


def ticket_views(context: Context) -> list[TicketView]:
    replica = context.node.replica
    now_ms = context.node.now().wall_ms
    ledger = replica.entry_store.ledger
    return [
        {
            "id": one.act.id.hex(),
            "role": one.role,
            "under": [path_of(replica, at) for at in one.terms.scopes if replica.store.exists(at)],
            "ephemeral": one.is_ephemeral,
            "inviter": context.labels()(one.act.header.author) or one.act.header.author.hex()[:8],
            "expires_at": iso(one.terms.before_ms),
            "admitted": sum(1 for _ in exchanged_for(ledger, [one])),
        }
        for one in reusable_tickets(ledger)
        if not one.refusal(ledger, now_ms)
    ]


def revocable_uses(
    node: Node, tickets: Collection[Reusable], after_ms: int, *, as_root: bool = False
) -> list[bytes]:
    """Return the grants given for *tickets* that outlast *after_ms* and that *node* may revoke."""
    uses = exchanged_for(node.replica.entry_store.ledger, tickets)
    return worth_revoking(node, uses, after_ms, as_root=as_root)


def other_admitters(node: Node, tickets: Collection[Reusable]) -> set[NodeKey]:
    """Return the other members that may admit machines with *tickets*, or may have done so."""
    replica = node.replica
    members = current_members(replica, node.peer_names()) if tickets else ()
    found = possible_admitters(replica.entry_store.ledger, replica.store, tickets, members)
    return set(found) - {node.node_key}


async def unreached(node: Node, members: set[NodeKey]) -> set[NodeKey]:
    """Wait briefly for *members* to confirm this node's entries; return those that have not."""
    with trio.move_on_after(REACH_S):
        for turn in count():
            if not (members := members - node.peers_with_own_log()) & node.hellos().keys():
                break
            if turn % 25 == 0:  # In a busy mesh, one comparison may not match.
                await node.sync_now()
            await trio.sleep(0.02)
    return members


async def revoke_orphans(node: Node) -> None:
    """Revoke the machines that this node has admitted for inviters who were revoked since."""
    await node.settled()
    ledger = node.replica.entry_store.ledger
    lost = [ticket for ticket in reusable_tickets(ledger) if ticket.has_lost_inviter(ledger)]
    uses = revocable_uses(node, lost, node.now().wall_ms)
    own = tuple(use for use in uses if ledger.links.acts[use].header.author == node.node_key)
    await revoke_in_batches(node, Revoke(0, own, None, "its inviter was revoked"))


async def revoke_in_batches(node: Node, request: Revoke) -> list[bytes]:
    """Revoke any number of grants in their order, and return the revocations' ids."""
    revocations: list[bytes] = []
    for at in range(0, len(request.grants), _REVOKED_AT_ONCE):
        batch = evolve(request, grants=request.grants[at : at + _REVOKED_AT_ONCE])
        ids = await node.request(partial(_numbered, batch))
        assert isinstance(ids, tuple)
        revocations += ids
    return revocations


def _numbered(request: Revoke, number: int) -> Revoke:
    return evolve(request, request=number)


async def watch_inviters(node: Node) -> None:
    """Run `revoke_orphans` after each change of the authority lanes, until cancelled."""
    checked = b""

    async def step() -> None:
        nonlocal checked
        if (root := node.replica.port.roots()[0]) != checked:
            await revoke_orphans(node)
            checked = root

    await poll(node, "inviters", step, _POLL_S, starts_now=True, quiet_s=_QUIET_S)
