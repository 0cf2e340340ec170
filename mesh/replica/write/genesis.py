"""
The first records of a home: a mesh's genesis, or a new member's chain and grant.

These functions are pure: keys, nonces and the time are arguments. `mesh.node.setup` writes the
records to disk and the simulator to memory, so both start from the same bytes.
"""

from __future__ import annotations

from typing import Final

from capability.authority import Authority, derive, root_authority
from capability.bodies import (
    CAVEAT_CHILD_PERMS,
    LIMIT_CHAIN_DEPTH,
    MEMBER,
    Grant,
    Scope,
    decode_grant,
)
from capability.entry import KIND_GRANT, LANE_AUTHORITY, Entry, make_entry
from capability.ids import NodeKey
from capability.limits import CHAIN_DEPTH_MAX
from capability.ticket import Ticket, TicketFacts
from crdt.codec import encode
from crdt.hlc import pack
from mesh.core.errors import Denied
from mesh.core.records import PutEntry, PutMeta, Record
from mesh.replica.state.rejections import describe_rejection

META_MESH: Final = "mesh_id"
META_NAME: Final = "name"
META_MESH_NAME: Final = "mesh_name"
#: The ticket's secret. It signs the join proof on each link until this node is admitted.
META_JOIN_SEED: Final = "join_seed"
#: The encoded ticket chain and the member grant derived from it, as sent in the hello.
META_JOIN_CHAIN: Final = "join_chain"
#: The public recovery key, which gets the keys of an encrypted mesh. The genesis has only its hash.
META_RECOVERY_KEY: Final = "recovery_key"


def founder_records(genesis: Entry, n: int, *, mesh_name: str, name: str) -> list[Record]:
    """Return the records of a founder's home, with the genesis at local number *n*."""
    return [
        PutEntry(n, genesis, (), own=True),
        PutMeta(META_MESH, genesis.id),
        PutMeta(META_MESH_NAME, mesh_name.encode()),
        PutMeta(META_NAME, name.encode()),
    ]


def member_records(
    ticket: Ticket, facts: TicketFacts, grant: Entry, n: int, *, name: str
) -> list[Record]:
    """Return the records of a new member's home, with the genesis at local number *n*."""
    # Only the genesis can be stored yet. The chain's other entries lack their predecessors, so they
    # are kept as metadata until anti-entropy has filled the gaps.
    chain = tuple(entry.encode() for entry in (*facts.entries, grant))
    return [
        PutEntry(n, facts.entries[0], (), own=False),
        PutMeta(META_JOIN_CHAIN, encode(chain)),
        PutMeta(META_MESH, ticket.mesh),
        PutMeta(META_MESH_NAME, facts.genesis.name.encode()),
        PutMeta(META_NAME, name.encode()),
        PutMeta(META_JOIN_SEED, ticket.seed),
    ]


def member_grant(
    ticket: Ticket, facts: TicketFacts, node_key: NodeKey, name: str, wall_ms: int
) -> Entry:
    """
    Return the membership grant for *node_key*, signed with the ticket's join key.

    Raises:
        Denied: The ticket's chain does not allow it, so every peer would reject it.
    """
    if ticket.is_reusable:
        raise Denied(
            "the ticket is reusable, and only `mesh join` and `mesh.join()` can exchange it",
            hint="ask a member for an ordinary ticket: mesh invite",
        )
    join = facts.grant
    mask = join.caveat(CAVEAT_CHILD_PERMS)
    grant = Grant(
        audience=node_key,
        akind=MEMBER,
        scopes=tuple(Scope(i, (), scope.id) for i, scope in enumerate(join.scopes)),
        perms=join.perms & mask if type(mask) is int else join.perms,
        max_depth=join.max_depth,
        nbf_ms=join.nbf_ms,
        exp_ms=join.exp_ms,
        caveats=(),
        label=name,
    )
    entry = make_entry(
        ticket.signer(),
        mesh_id=ticket.mesh,
        lane=LANE_AUTHORITY,
        seq=1,
        prev=ticket.mesh,
        # Later than its parent grant, even if this machine's clock is behind the inviter's.
        hlc=max(pack(wall_ms, 0), facts.entries[-1].header.hlc + 1),
        kind=KIND_GRANT,
        leaf=ticket.grant,
        body=grant.encode(),
    )
    _refuse_widening(ticket, facts, entry, grant)
    return entry


def _refuse_widening(ticket: Ticket, facts: TicketFacts, entry: Entry, grant: Grant) -> None:
    # Fail now instead of waiting for every peer to reject the grant.
    depth_max = facts.genesis.limit(LIMIT_CHAIN_DEPTH, CHAIN_DEPTH_MAX)
    authority = root_authority(ticket.mesh, depth_max=depth_max)
    links = [(link, decode_grant(link.body)) for link in facts.entries[1:]]
    for link, body in (*links, (entry, grant)):
        derived = derive(authority, body, header=link.header, grant_id=link.id)
        if not isinstance(derived, Authority):
            raise Denied(
                f"the ticket does not admit this node: {describe_rejection(derived)}",
                hint="ask the inviter for a new ticket",
            )
        authority = derived
