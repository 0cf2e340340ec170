"""
Replacement of a node's key that is unusable, because it was copied or its clock ran ahead.

Only a member can admit the new key, so this needs a ticket. The old key could admit its successor
only if its authority log were not in doubt, and after two copies of the node have run, this machine
cannot know that.

The old database and key are kept next to the new ones. The node starts like any new member, but
with all stored entries of other authors, and with the old key's data set aside
(`mesh.replica.repair.rekey`).
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from pathlib import Path

from capability.bodies import Grant, decode_grant
from capability.data_body import Data
from capability.entry import decode_entry
from capability.errors import CapabilityError
from capability.ids import NodeKey, WorknodeId
from capability.keys import SeedSigner
from capability.ops import NS_SELF, Claim, Register, Release, Result
from capability.permissions import READ
from capability.ticket import Ticket
from crdt.classes import frozen
from crdt.codec import encode
from crdt.errors import CodecError
from mesh.core.errors import Conflict, Precondition, StorageError, UsageError
from mesh.core.records import PutMeta, Record
from mesh.core.sessions import read_process
from mesh.node.repair import read_files, refuse_unusable, verified_salvage, write_database
from mesh.node.setup import META_TICKET_PEERS, read_chain, read_ticket, refuse_expired
from mesh.node.swap import (
    install_replacement,
    new_database,
    new_key,
    preserve_database,
    preserve_key,
    remove,
)
from mesh.replica.repair.recovery import (
    META_FORMER_KEYS,
    WAIT_FOR_ALL,
    WAIT_FOR_ONE,
    add_former_key,
)
from mesh.replica.repair.rekey import RetiredKeyData
from mesh.replica.repair.rekeyed_rows import parsed_operations
from mesh.replica.write.genesis import (
    META_JOIN_CHAIN,
    META_JOIN_SEED,
    META_NAME,
    member_grant,
    member_records,
)
from mesh.storage import Home, local_agents
from mesh.storage.keyfile import create_key
from mesh.storage.salvage import Salvage
from mesh.storage.schema import repair_marker, storage_error
from mesh.worknode.syntax.text import id_text, to_json
from mesh.worknode.system.node_profile import AGENT_PROCESS, AGENT_SESSION


@frozen
class RekeyResult:
    """The result of replacing a node's identity key: the new key, kept files and entry counts."""

    #: The path of the old database, next to which the old key is kept.
    aside: Path
    old_key: Path
    #: The new identity.
    node_key: NodeKey
    #: The old identity, which stays a member until it is revoked.
    former_key: NodeKey
    #: Entries in the new log, and entries of the old key whose validity is not yet known.
    entries: int
    stranded: int
    unreadable: int


def rekey_home(
    home: Home, ticket_text: str, wall_ms: int, *, accept_absent: bool = False
) -> RekeyResult:
    """
    Replace the identity key of a stopped node, and rejoin its mesh with a ticket.

    The old key and database are kept in *home*.

    Raises:
        UsageError: The ticket is mistyped, or is the one that admitted the old key.
        Precondition: The ticket has expired, or the database is too damaged to identify the mesh.
        Conflict: The ticket is for another mesh.
        Denied: The ticket does not admit this node.
        HomeInUse: A process is using the home.
        StorageError: The disk failed, an earlier repair was interrupted, or the database is from a
            newer version.
    """
    with home.lock():
        try:
            return _rekey(
                home, ticket_text, wall_ms, WAIT_FOR_ONE if accept_absent else WAIT_FOR_ALL
            )
        except (OSError, sqlite3.Error) as error:
            raise storage_error(home.database_path, "change the key", error) from error


def _rekey(home: Home, ticket_text: str, wall_ms: int, mode: bytes) -> RekeyResult:
    if repair_marker(home.database_path).exists():
        raise StorageError(
            f"cannot replace the key: a repair was interrupted on {home.database_path}",
            hint="run `mesh doctor --repair` first, then repeat this command",
        )
    ticket, facts = read_ticket(ticket_text)
    refuse_expired(facts, wall_ms)
    refuse_unusable(home)
    salvaged = read_files(home.database_path)
    mesh_id = _checked_mesh_id(home, salvaged, ticket)
    _keep_restricted(salvaged.meta.get(META_JOIN_CHAIN), facts.grant)
    old = SeedSigner(home.seed())
    retired = RetiredKeyData.of(
        verified_salvage(salvaged, mesh_id, is_damaged=True),
        old=old,
        wall_ms=wall_ms,
        is_signed=lambda entry: Salvage.is_signed(entry, mesh_id),
    )
    try:
        new_key(home).unlink(missing_ok=True)
        signer = SeedSigner(create_key(new_key(home)))
        name = salvaged.meta.get(META_NAME, b"").decode(errors="ignore")
        grant = member_grant(ticket, facts, signer.public, name, wall_ms)
        metas = _metas(member_records(ticket, facts, grant, 1, name=name))
        metas[META_FORMER_KEYS] = add_former_key(salvaged.meta.get(META_FORMER_KEYS), old.public)
        metas[META_TICKET_PEERS] = encode(ticket.addresses)
        remove(new_database(home))
        write_database(new_database(home), salvaged, retired.records(signer.public, metas, mode))
        _save_claiming_agents(home.path, retired.stranded_bodies())
        old_key = preserve_key(home)
        aside = preserve_database(home, label="old", is_key_new=True)
    except BaseException:
        # After an error or an interruption, the old home remains; remove the unfinished new files.
        if not repair_marker(home.database_path).exists():
            remove(new_database(home))
            new_key(home).unlink(missing_ok=True)
        raise
    install_replacement(home)
    return RekeyResult(
        aside,
        old_key=old_key,
        node_key=signer.public,
        former_key=old.public,
        entries=len(retired.placed),
        stranded=len(retired.stranded),
        unreadable=retired.unreadable,
    )


def _checked_mesh_id(home: Home, salvaged: Salvage, ticket: Ticket) -> bytes:
    """Return the mesh's id; raise if *ticket* is for another mesh, or admitted the old key."""
    mesh_id = salvaged.mesh_id()
    if mesh_id is None:
        raise Precondition(
            f"{home.database_path} is too damaged to repair: the mesh's first log entry cannot be "
            "read",
            hint="join again as a new node: run `mesh join TICKET` with another --home",
        )
    if mesh_id != ticket.mesh:
        raise Conflict(
            f"{home.path} belongs to the mesh {mesh_id.hex()[:8]}, but the ticket is "
            f"for the mesh {ticket.mesh.hex()[:8]}",
            hint="ask a member of this node's mesh for a ticket: mesh invite",
        )
    if salvaged.meta.get(META_JOIN_SEED) == ticket.seed:
        raise UsageError(
            "this ticket was already used to admit this node's old key",
            hint="ask a member for a new ticket: mesh invite",
        )
    return mesh_id


def _keep_restricted(chain: bytes | None, offered: Grant) -> None:
    """Refuse a ticket that would make a restricted member a full reader unnoticed."""
    try:
        own = decode_grant(decode_entry(read_chain(chain)[-1]).body)
    except CapabilityError, CodecError, IndexError:
        return  # This is the founder, or the chain is damaged.
    if offered.perms & READ and not own.perms & READ:
        raise Precondition(
            "this node reads only one subtree, but the ticket would let it read the whole mesh",
            hint="ask a member to revoke that ticket, and for another: mesh invite --under "
            + id_text(own.scopes[0].id),
        )


def _metas(records: Iterable[Record]) -> dict[str, bytes]:
    return {record.key: record.value for record in records if isinstance(record, PutMeta)}


__all__ = ["RekeyResult", "rekey_home"]


def _save_claiming_agents(home: Path, bodies: Iterable[Data]) -> None:
    """
    Record the agents with an open claim in *bodies*, the old key's log. Raises OSError.

    The new key writes stranded claims again, but it cannot write the records of their agents, which
    only the old key may write. The home therefore keeps each such agent's session and process, so
    that the claim still ends when the process does.
    """
    holders: dict[WorknodeId, bytes] = {}
    fields: dict[tuple[bytes, str], str] = {}
    for data in bodies:
        for _, op in parsed_operations(data):
            match op.payload:
                case Claim():
                    holders[op.node] = data.session
                case Release() | Result():
                    holders.pop(op.node, None)
                case Register(ns, name, value) if ns == NS_SELF:
                    fields[data.session, name] = str(to_json(value) or "")
    for session in set(holders.values()):
        if (session, AGENT_SESSION) in fields:
            process = read_process(fields.get((session, AGENT_PROCESS), ""))
            agent = local_agents.LocalAgent(fields[session, AGENT_SESSION], process)
            local_agents.save(home, session, agent)
