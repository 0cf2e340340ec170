"""A home's initial records, and the grant by which a ticket's bearer admits itself."""

from __future__ import annotations

import pytest
from attrs import evolve

from capability import permissions
from capability.bodies import (
    CAVEAT_CHILD_PERMS,
    CAVEAT_DEPTH,
    JOIN,
    LIMIT_CHAIN_DEPTH,
    LIMIT_VOID_SUFFIX,
    MEMBER,
    Genesis,
    Scope,
    decode_genesis,
    decode_grant,
)
from capability.entry import Entry, verify_entry
from capability.genesis import genesis_entry
from capability.ids import ZERO_ID, root_worknode, worknode_id
from capability.keys import SeedSigner
from capability.limits import AUTHORITY_SEQ_MAX, CHAIN_DEPTH_MAX, VOID_SUFFIX_MAX
from capability.ticket import Ticket, TicketFacts, verify_ticket
from crdt.codec import decode
from crdt.hlc import milliseconds, pack
from mesh.core.errors import Denied
from mesh.core.records import PutEntry, PutMeta
from mesh.replica.write.genesis import founder_records, member_grant, member_records
from tests.mesh.replica.raw_writer import raw_writer, root_writer
from tests.mesh.replica.world import TODAY_MS, admit, new_mesh, node_of, seed

ME = SeedSigner(seed("me"))
TICKET_KEY = SeedSigner(seed("door"))


def ticket_of(**grant: object) -> tuple[Ticket, TicketFacts]:
    mesh = new_mesh()
    link = admit(mesh, TICKET_KEY.public, akind=JOIN, **grant)  # type: ignore[arg-type]
    chain = (mesh.genesis.encode(), link.encode())
    ticket = Ticket(mesh.id, mesh.root.public, link.id, seed("door"), 9, (), "acme", chain)
    return ticket, verify_ticket(ticket)


def admit_self(ticket: Ticket, facts: TicketFacts, *, wall_ms: int = TODAY_MS + 9_000) -> Entry:
    return member_grant(ticket, facts, ME.public, "me", wall_ms)


def test_genesis_has_one_root_and_records_the_limits() -> None:
    entry = genesis_entry(ME, "acme", nonce=b"n" * 16, wall_ms=TODAY_MS)
    verify_entry(entry, entry.id)
    assert (entry.header.hlc, entry.header.seq) == (pack(TODAY_MS, 0), 1)
    assert decode_genesis(entry.body) == Genesis(
        name="acme",
        nonce=b"n" * 16,
        roots=(ME.public,),
        m=1,
        next_roots=ZERO_ID,
        recovery=ZERO_ID,
        rules=1,
        features=0,
        limits=((1, AUTHORITY_SEQ_MAX), (LIMIT_VOID_SUFFIX, VOID_SUFFIX_MAX), (3, CHAIN_DEPTH_MAX)),
    )


def test_a_founders_home_begins_with_the_genesis_as_its_own() -> None:
    genesis = genesis_entry(ME, "acme", nonce=bytes(16), wall_ms=TODAY_MS)
    assert founder_records(genesis, 1, mesh_name="acmé", name="me") == [
        PutEntry(1, genesis, (), own=True),
        PutMeta("mesh_id", genesis.id),
        PutMeta("mesh_name", "acmé".encode()),
        PutMeta("name", b"me"),
    ]


def test_a_members_home_keeps_its_chain_beside_the_log() -> None:
    ticket, facts = ticket_of()
    grant = admit_self(ticket, facts)
    entry, chain, *metas = member_records(ticket, facts, grant, 1, name="mé")
    assert entry == PutEntry(1, facts.entries[0], (), own=False)
    assert isinstance(chain, PutMeta) and chain.key == "join_chain"
    assert decode(chain.value, size_max=9_999) == (*ticket.chain, grant.encode())
    assert metas == [
        PutMeta("mesh_id", ticket.mesh),
        PutMeta("mesh_name", b"acme"),
        PutMeta("name", "mé".encode()),
        PutMeta("join_seed", seed("door")),
    ]


def test_member_gets_the_tickets_permissions_and_no_extra_caveat() -> None:
    ticket, facts = ticket_of(perms=permissions.ALL, exp_ms=TODAY_MS + 50_000)
    entry = admit_self(ticket, facts)
    verify_entry(entry, ticket.mesh)
    header = entry.header
    assert (header.author, header.lane, header.seq) == (TICKET_KEY.public, 0, 1)
    assert (header.prev, header.leaf) == (ticket.mesh, ticket.grant)
    assert header.hlc == pack(TODAY_MS + 9_000, 0)
    grant = decode_grant(entry.body)
    root = root_worknode(ticket.mesh)
    assert (grant.audience, grant.akind, grant.label) == (ME.public, MEMBER, "me")
    assert (grant.scopes, grant.caveats) == ((Scope(0, (), root),), ())
    assert (grant.perms, grant.max_depth) == (permissions.ALL, 8)
    assert (grant.nbf_ms, grant.exp_ms) == (0, TODAY_MS + 50_000)


def test_each_ticket_scope_is_delegated() -> None:
    root = root_worknode(new_mesh().id)
    expected = sorted(
        (Scope(0, ((1, name),), b"") for name in (b"one", b"two")),
        key=lambda scope: _reached(root, scope),
    )
    scopes = tuple(evolve(scope, id=_reached(root, scope)) for scope in expected)
    ticket, facts = ticket_of(scopes=scopes)
    delegated = decode_grant(admit_self(ticket, facts).body).scopes
    assert delegated == (Scope(0, (), scopes[0].id), Scope(1, (), scopes[1].id))


def _reached(root: bytes, scope: Scope) -> bytes:
    for key_class, key in scope.steps:
        root = worknode_id(root, key_class, key)
    return root


def test_permissions_that_only_the_ticket_has_are_not_delegated() -> None:
    mask = permissions.READ | permissions.ADMIN
    ticket, facts = ticket_of(caveats=((CAVEAT_CHILD_PERMS, mask),))
    assert decode_grant(admit_self(ticket, facts).body).perms == permissions.READ


def test_member_grant_follows_its_parent_despite_a_slow_clock() -> None:
    ticket, facts = ticket_of()
    entry = admit_self(ticket, facts, wall_ms=TODAY_MS - 60_000)
    assert entry.header.hlc == facts.entries[-1].header.hlc + 1
    assert milliseconds(entry.header.hlc) == TODAY_MS


def test_member_grant_derives_from_the_last_grant_of_the_chain() -> None:
    mesh = new_mesh()
    inviter = raw_writer(mesh, "inviter")
    root = root_writer(mesh)
    link = root.grant(inviter)
    last = inviter.grant(TICKET_KEY.public, akind=JOIN, entry={"hlc": pack(TODAY_MS + 70_000, 3)})
    chain = tuple(entry.encode() for entry in (mesh.genesis, link, last))
    ticket = Ticket(mesh.id, inviter.author, last.id, seed("door"), 9, (), "acme", chain)
    entry = admit_self(ticket, verify_ticket(ticket))
    assert entry.header.hlc == pack(TODAY_MS + 70_000, 4)


def test_self_admitted_member_is_valid() -> None:
    ticket, facts = ticket_of()
    mesh = new_mesh()
    node = node_of(mesh, ME, [*facts.entries[1:], admit_self(ticket, facts)])
    assert ME.public in node.replica.entry_store.ledger.members()


@pytest.mark.parametrize(
    ("grant", "reason"),
    [
        ({"caveats": ((CAVEAT_DEPTH, 1),)}, "length of the delegation chain"),
        ({"perms": permissions.READ}, "no permission to delegate"),
        ({"caveats": ((99, None),)}, "this version does not know"),
    ],
)
def test_unusable_chain_is_refused_immediately(grant: dict[str, object], reason: str) -> None:
    ticket, facts = ticket_of(**grant)
    with pytest.raises(Denied, match=reason) as caught:
        admit_self(ticket, facts)
    assert caught.value.hint == "ask the inviter for a new ticket"


def test_chain_length_limit_prevents_admission() -> None:
    ticket, facts = ticket_of()
    short = evolve(facts, genesis=evolve(facts.genesis, limits=((LIMIT_CHAIN_DEPTH, 1),)))
    with pytest.raises(Denied):
        admit_self(ticket, short)
