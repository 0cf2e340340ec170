"""Creation of homes on simulated disks, and of the grants that admit them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from capability import permissions
from capability.bodies import CAVEAT_CHILD_PERMS, CAVEAT_GRANTS, CAVEAT_ISSUE_BEFORE, JOIN
from capability.entry import Entry
from capability.genesis import genesis_entry
from capability.ids import CLASS_SHARED, NodeKey, WorknodeId, worknode_id
from capability.keys import SeedSigner, Signer
from capability.limits import NEVER_MS
from capability.ops import NS_PLAIN
from capability.ticket import Ticket, verify_ticket
from mesh.core.inputs import IssueGrant
from mesh.core.records import PutEntry, PutMeta, Record
from mesh.core.writes import Create, SetRegister, Write
from mesh.replica.write.genesis import (
    META_MESH,
    META_MESH_NAME,
    META_NAME,
    founder_records,
    member_grant,
    member_records,
)
from simulations.clock import WALL_MS_START
from simulations.disk import Disk

if TYPE_CHECKING:
    from simulations.host import Host

MESH_NAME: Final = "simulated"
#: The delegation depth of a member; the same as a ticket's default.
DEPTH_MAX: Final = 6
#: Long enough that no run or clock fault makes a ticket expire.
TICKET_MS: Final = 30 * 24 * 3_600_000


def create_founder(disk: Disk, signer: Signer, name: str, nonce: bytes) -> Entry:
    """Create the founder's home and return the genesis."""
    genesis = genesis_entry(signer, MESH_NAME, nonce=nonce, wall_ms=WALL_MS_START)
    disk.store.commit(founder_records(genesis, 1, mesh_name=MESH_NAME, name=name))
    return genesis


def create_from_copy(host: Host, disk: Disk, name: str) -> None:
    """Initialize a new member's simulated *disk* with a copy of the entries on *host*."""
    records: list[Record] = [
        PutEntry(stored.n, stored.entry, (), own=False) for stored in host.disk.store.entries()
    ]
    mesh_id = host.running.replica.mesh_id
    for key, value in (
        (META_MESH, mesh_id),
        (META_MESH_NAME, MESH_NAME.encode()),
        (META_NAME, name.encode()),
    ):
        records.append(PutMeta(key, value))
    disk.store.commit(records)


def membership_request(
    host: Host, audience: NodeKey, request: int, *, akind: int, label: str
) -> IssueGrant:
    """Build the engine request with which *host* grants mesh membership to the key *audience*."""
    return IssueGrant(
        request,
        audience,
        akind,
        (host.running.replica.store.root,),
        permissions.MEMBER,
        DEPTH_MAX,
        NEVER_MS,
        label=label,
    )


def swarm_of(host: Host, region: str) -> WorknodeId:
    """Return the id of a region's swarm."""
    return worknode_id(host.running.replica.store.root, CLASS_SHARED, region.encode())


def swarm_writes(host: Host, region: str) -> tuple[Write, ...]:
    """Return the writes that create a region's swarm."""
    create = Create(host.running.replica.store.root, "swarm", shared_key=region.encode())
    return create, SetRegister(swarm_of(host, region), NS_PLAIN, "region", region)


def invitation_request(host: Host, key: SeedSigner, request: int) -> IssueGrant:
    """Build the request with which *host* lets a ticket's *key* admit one member."""
    until_ms = host.now.wall_ms + TICKET_MS
    return IssueGrant(
        request,
        key.public,
        JOIN,
        (host.running.replica.store.root,),
        permissions.MEMBER | permissions.DELEGATE,
        DEPTH_MAX,
        NEVER_MS,
        (
            (CAVEAT_CHILD_PERMS, permissions.MEMBER),
            (CAVEAT_GRANTS, 1),
            (CAVEAT_ISSUE_BEFORE, until_ms),
        ),
    )


def ticket_of(host: Host, grant: bytes, seed: bytes) -> Ticket:
    """Return the ticket for a join grant that *host* has issued."""
    replica = host.running.replica
    until_ms = host.now.wall_ms + TICKET_MS
    chain = replica.port.chain_of(grant)
    return Ticket(replica.mesh_id, replica.author, grant, seed, until_ms, (), "", chain)


def create_from_ticket(host: Host, ticket: Ticket) -> None:
    """Create a new member's home from its *ticket*."""
    facts = verify_ticket(ticket, by=host.world.decoder.scheme.verify)
    name = host.name
    disk = host.disk
    grant = member_grant(ticket, facts, host.signer.public, name, host.now.wall_ms)
    disk.store.commit(member_records(ticket, facts, grant, disk.store.last_n() + 1, name=name))
