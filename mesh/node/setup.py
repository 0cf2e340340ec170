"""
Creation of a node's home, for a new mesh or to join an existing one.

Both are complete on disk before anything is sent, and both can be repeated after a crash, reusing
what already exists. A member that retries presents the same bytes: two different grants at one
position of the join key's log would be a fork, and neither would be valid.
"""

from __future__ import annotations

import os
from contextlib import ExitStack
from itertools import islice
from pathlib import Path
from typing import Final

from capability.bodies import JOIN, decode_grant
from capability.entry import KIND_GRANT, decode_entry
from capability.errors import CapabilityError
from capability.genesis import genesis_entry
from capability.ids import NONCE_BYTES, NodeKey
from capability.keys import SeedSigner
from capability.limits import ENTRY_BYTES_MAX, LABEL_BYTES_MAX, TICKET_BYTES_MAX
from capability.recovery import SECRET_BYTES, recovery_code, recovery_key, recovery_of
from capability.ticket import Ticket, TicketFacts, decode_ticket, verify_ticket
from crdt.classes import frozen
from crdt.codec import decode, encode
from crdt.errors import CodecError
from mesh.core.errors import Conflict, Precondition, UsageError
from mesh.core.inputs import Address
from mesh.core.records import PutMeta, Record
from mesh.replica.write.genesis import (
    META_JOIN_SEED,
    META_MESH,
    META_MESH_NAME,
    META_NAME,
    META_RECOVERY_KEY,
    founder_records,
    member_grant,
    member_records,
)
from mesh.storage import Home, SqliteStore

#: The member addresses from the ticket: [[host, port]…].
META_TICKET_PEERS: Final = "tickets_peers"
_ADDRESSES_BYTES_MAX: Final = 16 * 1024


class OtherTicket(Conflict):
    """The home is already joining this mesh with a different ticket."""


@frozen
class CreatedHome:
    """A new home; *replaced* names the unused mesh that was deleted to make way, if any."""

    home: Path
    mesh_id: bytes
    node_key: NodeKey
    name: str
    replaced: str = ""
    #: For a new mesh: lets another member take over if this node's key is lost or stolen.
    recovery_code: str = ""
    #: Whether the home goes on with an earlier ticket, and took only the addresses of this one.
    keeps_ticket: bool = False


def init_mesh(home_path: Path, name: str, wall_ms: int, *, node_name: str = "") -> CreatedHome:
    """
    Create a new mesh with this node as its founder.

    Args:
        home_path: The node's home, which must not contain a mesh yet. A key left by an
            interrupted attempt is reused.
        name: The mesh's name, at most 64 bytes; it is permanent and visible to all members.
        wall_ms: The current time.
        node_name: This node's name; defaults to that of the mesh.

    Raises:
        Conflict: The home belongs to a mesh, or another process is using it.
        UsageError: The name is too long.
        StorageError: The disk failed.
    """
    _check_name(name)
    _check_name(node_name)
    home = _home_at(home_path)
    with home.lock(), SqliteStore(home.database_path) as store:
        existing_mesh = store.meta(META_MESH)
        if existing_mesh is not None:
            raise Conflict(
                f"{home.path} already belongs to the mesh {existing_mesh.hex()[:8]}",
                hint="use it (`mesh up`), or choose another --home",
            )
        _refuse_lost_database(home)
        signer = SeedSigner(home.seed())
        nonce = os.urandom(NONCE_BYTES)
        code = recovery_code(os.urandom(SECRET_BYTES))
        public = recovery_key(code).public
        recovery = recovery_of(public)
        genesis = genesis_entry(signer, name, nonce=nonce, wall_ms=wall_ms, recovery=recovery)
        n = store.last_n() + 1
        records = founder_records(genesis, n, mesh_name=name, name=node_name or name)
        store.commit([*records, PutMeta(META_RECOVERY_KEY, public)])
    return CreatedHome(home.path, genesis.id, signer.public, node_name or name, recovery_code=code)


def prepare_join(home_path: Path, ticket_text: str, name: str, wall_ms: int) -> CreatedHome:
    """
    Set up a home for joining a mesh with a ticket, without connecting yet.

    This creates the node's key and its signed membership grant. A second call with the same ticket,
    or with one that names new addresses, updates only those. A mesh that was created in this home
    but never used is replaced. A reusable ticket must go through `ticket_exchange.ticket_for`
    first.

    Raises:
        UsageError: The ticket is mistyped or inconsistent.
        Precondition: The ticket has expired.
        Denied: The ticket's permissions do not allow admitting this node.
        Conflict: The home belongs to another mesh, or another process is using it.
        StorageError: The disk failed.
    """
    _check_name(name)
    ticket, facts = read_ticket(ticket_text)
    home = _home_at(home_path)
    with home.lock(), ExitStack() as stack:
        signer = SeedSigner(home.seed())
        replaced = _remove_empty_mesh(home, ticket, facts, wall_ms)
        store = stack.enter_context(SqliteStore(home.database_path))
        existing_mesh = store.meta(META_MESH)
        records: list[Record] = [PutMeta(META_TICKET_PEERS, encode(ticket.addresses))]
        is_other = not ticket.is_reusable and store.meta(META_JOIN_SEED) not in (None, ticket.seed)
        known = read_addresses(store.meta(META_TICKET_PEERS))
        if existing_mesh is None:
            _refuse_lost_database(home)
            refuse_expired(facts, wall_ms)
            grant = member_grant(ticket, facts, signer.public, name, wall_ms)
            records += member_records(ticket, facts, grant, store.last_n() + 1, name=name)
        elif is_other and set(ticket.addresses) <= set(known):
            raise OtherTicket(
                f"{home.path} is already joining this mesh with another ticket",
                hint="start it (`mesh up`) to use that ticket, or join from another --home",
            )
        store.commit(records)
        stored_name = store.meta(META_NAME) or b""
    return CreatedHome(
        home.path, ticket.mesh, signer.public, stored_name.decode(), replaced, keeps_ticket=is_other
    )


def _remove_empty_mesh(home: Home, ticket: Ticket, facts: TicketFacts, wall_ms: int) -> str:
    """
    Delete a mesh that was created in this home but never used, so as to join another.

    Return its name, or "" if there is no other mesh. Raise Conflict if that mesh has any data or
    was joined rather than created here.
    """
    with SqliteStore(home.database_path) as store:
        existing_mesh = store.meta(META_MESH)
        if existing_mesh in {None, ticket.mesh}:
            return ""
        assert existing_mesh is not None
        is_founder = store.meta(META_JOIN_SEED) is None
        if not is_founder or len(list(islice(store.entries(), 2))) > 1 or store.pending():
            raise Conflict(
                f"{home.path} belongs to the mesh {existing_mesh.hex()[:8]}, but the ticket is for "
                f"the mesh {ticket.mesh.hex()[:8]}",
                hint="choose another --home; each home belongs to one mesh",
            )
        name = (store.meta(META_MESH_NAME) or existing_mesh.hex()[:8].encode()).decode()
    # Check this first, so that an unusable ticket deletes nothing.
    refuse_expired(facts, wall_ms)
    member_grant(ticket, facts, SeedSigner(home.seed()).public, "", wall_ms)
    # Remove the node's log first: a log without a database looks like a lost database.
    database = home.database_path
    companions = [database.with_name(database.name + suffix) for suffix in ("-shm", "-wal")]
    for path in (home.log_path, *companions, database):
        path.unlink(missing_ok=True)
    return name


def mesh_in(home_path: Path) -> bytes | None:
    """Return the id of a home's mesh, if any. Raises Conflict if its node is running."""
    home = Home(home_path)
    if not (home.exists and home.database_path.exists()):
        return None
    with home.lock(), SqliteStore(home.database_path) as store:
        return store.meta(META_MESH)


def read_ticket(text: str) -> tuple[Ticket, TicketFacts]:
    """Parse a ticket and verify its chain of signed grants, or raise UsageError."""
    try:
        ticket = decode_ticket(text)
        return ticket, verify_ticket(ticket)
    except CapabilityError as error:
        # The message ends with the remedy. Drop the traceback, whose frames contain the secret.
        problem, _, remedy = str(error).partition("; ")
        raise UsageError(problem, hint=remedy) from None


def refuse_expired(facts: TicketFacts, wall_ms: int) -> None:
    """Raise `Precondition` if a ticket has expired by the time *wall_ms*."""
    if facts.exp_ms <= wall_ms:
        raise Precondition(
            f"the ticket expired {(wall_ms - facts.exp_ms) // 1000} s ago",
            hint="ask for a new one; if it should still be valid, check this machine's clock",
        )


def _home_at(path: Path) -> Home:
    home = Home(path)
    if home.exists:
        return Home.open(path)
    if home.database_path.exists():
        # A new key would not be the author of these entries, so unsent ones would never be sent.
        raise Precondition(
            f"the key file of {home.path} is missing, but its database exists",
            hint="put identity.key back from a copy, or choose another --home for a new node",
        )
    return Home.create(path)


def _refuse_lost_database(home: Home) -> None:
    # A node has run here, so the key has signed entries. Signing others at the same positions would
    # fork its log and invalidate everything after the fork.
    if home.log_path.exists():
        raise Precondition(
            f"the database of {home.path} is missing, but its key has already been used",
            hint="put mesh.db back from a copy, or choose another --home for a new node",
        )


def _check_name(name: str) -> None:
    if len(name.encode()) > LABEL_BYTES_MAX:
        raise UsageError(
            f"a mesh or node name has at most {LABEL_BYTES_MAX} bytes, got {len(name.encode())}"
        )


def read_chain(data: bytes | None) -> tuple[bytes, ...]:
    """Decode the stored chain that admitted this node into encoded entries; empty if none."""
    value = decode(data, size_max=TICKET_BYTES_MAX + ENTRY_BYTES_MAX) if data else ()
    assert isinstance(value, tuple)
    return tuple(item for item in value if isinstance(item, bytes))


def read_inviters(chain: bytes | None) -> tuple[NodeKey, ...]:
    """Return the members whose tickets lead from the founder to this node, by its stored chain."""
    try:
        grants = [it for it in map(decode_entry, read_chain(chain)) if it.header.kind == KIND_GRANT]
        return tuple(it.header.author for it in grants if decode_grant(it.body).akind == JOIN)
    except CapabilityError, CodecError:
        # These are only hints, like the addresses.
        return ()


def read_addresses(data: bytes | None) -> tuple[Address, ...]:
    """Decode the stored peer addresses from this node's ticket; empty if absent or damaged."""
    try:
        value = decode(data or b"", size_max=_ADDRESSES_BYTES_MAX)
    except CodecError:
        # These are only hints, which peers also supply.
        return ()
    addresses: list[Address] = []
    for pair in value if isinstance(value, tuple) else ():
        match pair:
            case (str(host), int(port)):
                addresses.append((host, port))
    return tuple(addresses)
