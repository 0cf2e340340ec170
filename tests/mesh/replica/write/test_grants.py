"""Grant bodies: a node delegates only permissions that it has."""

from __future__ import annotations

import pytest
from attrs import evolve

from capability import permissions
from capability.authority import Authority, root_authority
from capability.bodies import CAVEAT_SESSION, MEMBER, SESSION, Grant, Scope
from capability.ids import session_id
from capability.limits import NEVER_MS
from mesh.core.inputs import IssueGrant
from mesh.core.writes import Create
from mesh.replica.write.grants import (
    grant_under,
    may_issue,
    scopes_under,
    session_grant,
    session_of,
)
from mesh.replica.write.writer import Submitted
from tests.mesh.replica.member import MemberHarness

MESH = b"m" * 32
KEY = b"k" * 32


def authority_with(**overrides: object) -> Authority:
    """Return the authority of the first grant in a chain of at most 3, with *overrides*."""
    fields = {"perms": permissions.ALL, "max_depth": 3, "chain": (b"g" * 32,)}
    return evolve(root_authority(MESH), **(fields | overrides))


def test_permissions_can_be_delegated_up_to_the_chain_limit() -> None:
    assert may_issue(authority_with(), permissions.ALL)
    assert may_issue(authority_with(chain=(b"g" * 32,) * 2), 0)
    assert not may_issue(authority_with(chain=(b"g" * 32,) * 3), 0)
    partial = authority_with(perms=permissions.READ | permissions.DELEGATE)
    assert may_issue(partial, permissions.READ)
    assert not may_issue(partial, permissions.READ | permissions.WRITE)
    assert not may_issue(authority_with(perms=permissions.READ), permissions.READ)
    assert not may_issue(authority_with(caveats=((CAVEAT_SESSION, bytes(16)),)), permissions.READ)


def grant_request(harness: MemberHarness, *scopes: bytes, **overrides: object) -> IssueGrant:
    fields = {"perms": permissions.READ, "max_depth": 8, "exp_ms": NEVER_MS}
    return IssueGrant(1, KEY, MEMBER, scopes, **(fields | overrides))  # type: ignore[arg-type]


def test_grant_is_the_request_limited_to_held_permissions() -> None:
    harness = MemberHarness()
    under = evolve(authority_with(nbf_ms=5, exp_ms=9_000), scopes=(harness.top,))
    store = harness.node.replica.store
    request = grant_request(harness, harness.top, caveats=((11, 7), (9, 1)), label="door")
    scopes = (Scope(0, (), harness.top),)
    grant = grant_under(under, request, store)
    caveats = ((9, 1), (11, 7))
    assert grant == Grant(KEY, MEMBER, scopes, permissions.READ, 3, 5, 9_000, caveats, "door")
    narrower = grant_under(
        under, grant_request(harness, harness.top, max_depth=2, exp_ms=8_000), store
    )
    assert narrower is not None and (narrower.max_depth, narrower.exp_ms) == (2, 8_000)
    assert grant_under(under, grant_request(harness, harness.top, perms=1 << 20), store) is None
    assert grant_under(under, grant_request(harness, b"?" * 16), store) is None


def test_scopes_are_reached_through_origin_paths() -> None:
    harness = MemberHarness()
    reply = harness.node.write(Create(harness.task, "task", shared_key=b"below"))
    assert isinstance(reply, Submitted)
    (below,) = reply.created
    store = harness.node.replica.store
    scopes = tuple(sorted((harness.task, b"\0" * 16)))
    under = evolve(authority_with(), scopes=scopes)
    at = scopes.index(harness.task)
    own, lower = Scope(at, (), harness.task), Scope(at, ((1, b"below"),), below)
    assert scopes_under(under, [below, harness.task], store) == tuple(
        sorted((own, lower), key=lambda scope: scope.id)
    )
    at_root = evolve(authority_with(), scopes=(harness.top,))
    assert scopes_under(at_root, [below], store) == (
        Scope(0, ((1, b"task"), (1, b"below")), below),
    )
    assert scopes_under(at_root, [], store) == ()
    # An ancestor or an unknown item is out of scope.
    assert scopes_under(under, [harness.top], store) is None
    assert scopes_under(at_root, [below, b"?" * 16], store) is None


def test_session_gets_all_node_permissions_except_delegation() -> None:
    scopes = (b"b" * 16, b"a" * 16)
    under = authority_with(scopes=scopes, nbf_ms=5, exp_ms=9_000)
    name = "a name longer than its label may be"
    assert session_grant(under, KEY, session_id(name), name) == Grant(
        audience=KEY,
        akind=SESSION,
        scopes=(Scope(1, (), b"a" * 16), Scope(0, (), b"b" * 16)),
        perms=permissions.ALL & ~permissions.DELEGATE,
        max_depth=3,
        nbf_ms=5,
        exp_ms=9_000,
        caveats=((CAVEAT_SESSION, session_id(name)),),
        label=name[:16],
    )


@pytest.mark.parametrize("letter", ["a", "ü", "字", "𝄞"])
def test_a_sessions_label_fits_in_any_alphabet(letter: str) -> None:
    grant = session_grant(authority_with(), KEY, bytes(16), letter * 40)
    assert grant.label == letter * 16
    grant.encode()


def test_grant_belongs_to_the_session_it_names() -> None:
    grant = session_grant(authority_with(), KEY, b"s" * 16, "s")
    assert session_of(grant) == b"s" * 16
    assert session_of(evolve(grant, caveats=((CAVEAT_SESSION, 5),))) == b""
    assert session_of(evolve(grant, caveats=())) == b""
