"""Authorizing one operation: the required permission, its target, and what is missing."""

from __future__ import annotations

import pytest
from attrs import evolve

from capability import ops
from capability.authority import Authority, root_authority
from capability.ids import TRASH, own_key, root_worknode, worknode_id
from capability.ops import Op
from capability.permissions import (
    ADMIN,
    ALL,
    APPROVE,
    ARCHIVE,
    CLAIM,
    COMMENT,
    CREATE,
    OWN,
    PLAN,
    WRITE,
    names,
)
from capability.verdict import Verdict
from mesh.replica.state.authorize import Authorization, authorize_op
from mesh.worknode.state.store import Origins
from tests.mesh.replica.raw_writer import create, inc, move, put
from tests.mesh.replica.scenario import Scenario

MESH = b"m" * 32
ME, OTHER = b"a" * 32, b"b" * 32
REQUIRED = {0: WRITE, 1: WRITE, 2: COMMENT, 3: PLAN, 4: APPROVE, 6: ADMIN}


@pytest.fixture(scope="module")
def scenario() -> Scenario:
    """Bob owns `task`; `below` is its child, with a shared key that names no owner."""
    scenario = Scenario()
    scenario.node.receive([scenario.bob.data(create(scenario.task, shared=b"below"))])
    return scenario


def origins_of(scenario: Scenario) -> Origins:
    return scenario.node.replica.store.authorization_origins()


def authority_with(
    perms: int, *scopes: bytes, scenario: Scenario, **overrides: object
) -> Authority:
    root = root_authority(scenario.mesh.id)
    return evolve(root, perms=perms, **({"scopes": scopes} if scopes else {}), **overrides)


def authorize(
    scenario: Scenario, op: Op, authority: Authority, *, author: bytes = ME, session: bytes = b""
) -> Authorization:
    return authorize_op(
        op, authority=authority, author=author, session=session, seq=1, origins=origins_of(scenario)
    )


def is_valid(scenario: Scenario, op: Op, perms: int, *, author: bytes = ME) -> bool:
    return (
        authorize(scenario, op, authority_with(perms, scenario=scenario), author=author).verdict
        is Verdict.COUNTS
    )


@pytest.mark.parametrize("ns", sorted(REQUIRED))
def test_field_requires_the_permission_of_its_namespace(scenario: Scenario, ns: int) -> None:
    op = put(scenario.task, "f", 1, ns=ns)
    assert is_valid(scenario, op, REQUIRED[ns])
    assert not is_valid(scenario, op, ALL & ~REQUIRED[ns])
    (permission,) = map(str.lower, names(REQUIRED[ns]))
    assert (
        authorize(scenario, op, authority_with(0, scenario=scenario)).reason
        == f"permission to {permission} is not granted"
    )


@pytest.mark.parametrize("ns", range(7))
def test_owner_may_write_owner_fields(scenario: Scenario, ns: int) -> None:
    op = put(scenario.task, "f", 1, ns=ns)
    assert is_valid(scenario, op, OWN, author=scenario.bob.author) is (ns in {0, 1, 2, 5})
    assert not is_valid(scenario, op, OWN, author=OTHER)
    assert not is_valid(scenario, op, 0, author=scenario.bob.author)


def test_owner_only_field_is_denied_to_others_despite_grants(scenario: Scenario) -> None:
    op = put(scenario.task, "f", 1, ns=5)
    assert not is_valid(scenario, op, ALL, author=OTHER)
    assert not is_valid(scenario, op, ALL & ~OWN, author=scenario.bob.author)
    reason = "the Worknode's birth key does not name the author"
    assert (
        authorize(scenario, op, authority_with(ALL, scenario=scenario), author=OTHER).reason
        == reason
    )
    below = put(worknode_id(scenario.task, 1, b"below"), "f", 1, ns=5)
    assert not is_valid(scenario, below, ALL, author=scenario.bob.author)


def test_ownership_check_waits_for_the_origin(scenario: Scenario) -> None:
    unknown = b"?" * 16
    for op in (put(unknown, "f", 1, ns=5), put(unknown, "f", 1), inc(unknown, "n", 1)):
        result = authorize(scenario, op, authority_with(OWN, scenario=scenario))
        assert result == Authorization(
            Verdict.UNDECIDED, "the item, or an ancestor of it, is not known on this node", unknown
        )


def test_a_namespace_of_a_later_version_is_void(scenario: Scenario) -> None:
    result = authorize(
        scenario, put(scenario.task, "f", 1, ns=7), authority_with(ALL, scenario=scenario)
    )
    assert result == Authorization(Verdict.VOID, "unknown namespace 7")


def test_origin_path_must_reach_a_scope(scenario: Scenario) -> None:
    below = worknode_id(scenario.task, 1, b"below")
    inside = authority_with(WRITE, scenario.task, scenario=scenario)
    assert authorize(scenario, put(below, "f", 1), inside).verdict is Verdict.COUNTS
    assert authorize(scenario, put(scenario.task, "f", 1), inside).verdict is Verdict.COUNTS
    outside = authorize(scenario, put(scenario.top, "f", 1), inside)
    assert outside == Authorization(Verdict.VOID, "outside the grant's scope")
    assert (
        authorize(
            scenario, put(below, "f", 1), authority_with(WRITE, below, scenario=scenario)
        ).verdict
        is Verdict.COUNTS
    )
    assert authorize(scenario, put(b"?" * 16, "f", 1), inside).missing == b"?" * 16


def test_create_needs_create_for_own_ids_and_write_for_others(scenario: Scenario) -> None:
    own, shared = create(scenario.task, own=(ME, 1)), create(scenario.task, shared=b"k")
    foreign = create(scenario.task, own=(OTHER, 1))
    assert is_valid(scenario, own, CREATE) and not is_valid(scenario, own, ALL & ~CREATE)
    for op in (shared, foreign):
        assert is_valid(scenario, op, WRITE) and not is_valid(scenario, op, ALL & ~WRITE)
    assert "CREATE" not in authorize(scenario, shared, authority_with(0, scenario=scenario)).reason
    assert (
        authorize(scenario, own, authority_with(0, scenario=scenario)).reason
        == "permission to create is not granted"
    )
    assert (
        "needs WRITE on the parent"
        in authorize(scenario, shared, authority_with(0, scenario=scenario)).reason
    )
    # The parent must be in scope, since the Worknode itself does not exist yet.
    assert (
        authorize(scenario, own, authority_with(CREATE, scenario.task, scenario=scenario)).verdict
        is Verdict.COUNTS
    )
    orphan = create(b"?" * 16, own=(ME, 1))
    assert (
        authorize(scenario, orphan, authority_with(CREATE, scenario=scenario)).missing == b"?" * 16
    )
    assert own_key(ME, (1).to_bytes(16, "big")) == own.payload.key  # type: ignore[union-attr]


def test_move_needs_write_on_both_parents_and_archive_when_archiving(scenario: Scenario) -> None:
    below = worknode_id(scenario.task, 1, b"below")
    inside = authority_with(WRITE, scenario.task, scenario=scenario)
    assert is_valid(scenario, move(below, scenario.top), WRITE)
    assert not is_valid(scenario, move(below, scenario.top), ALL & ~WRITE)
    assert authorize(scenario, move(below, scenario.task), inside).verdict is Verdict.COUNTS
    assert authorize(scenario, move(below, scenario.top), inside).verdict is Verdict.VOID
    assert authorize(
        scenario, move(scenario.task, below), authority_with(WRITE, below, scenario=scenario)
    ).verdict is (Verdict.VOID)
    assert authorize(scenario, move(b"?" * 16, below), inside).missing == b"?" * 16
    assert authorize(scenario, move(below, b"?" * 16), inside).missing == b"?" * 16
    assert is_valid(scenario, move(below, TRASH), ARCHIVE)
    assert not is_valid(scenario, move(below, TRASH), ALL & ~ARCHIVE)
    may_archive = authority_with(ARCHIVE, below, scenario=scenario)
    assert authorize(scenario, move(scenario.task, TRASH), may_archive).verdict is Verdict.VOID
    reasons = [
        authorize(scenario, move(below, parent), authority_with(0, scenario=scenario)).reason
        for parent in (scenario.top, TRASH)
    ]
    assert reasons == [
        "permission to move is not granted",
        "permission to archive is not granted",
    ]


def test_the_root_does_not_move(scenario: Scenario) -> None:
    for parent in (scenario.task, TRASH):
        result = authorize(
            scenario, move(scenario.top, parent), authority_with(ALL, scenario=scenario)
        )
        assert result == Authorization(Verdict.VOID, "the root Worknode does not move")
    assert root_worknode(scenario.mesh.id) == scenario.top


def test_strict_operations_have_no_age(scenario: Scenario) -> None:
    for op in (create(scenario.top, shared=b"k"), move(scenario.task, scenario.top)):
        assert is_valid(scenario, op, ALL)
        result = authorize(scenario, evolve(op, age=1), authority_with(ALL, scenario=scenario))
        assert result == Authorization(Verdict.VOID, "a strict operation is stamped at sealing")
    assert is_valid(scenario, put(scenario.task, "f", 1, age=1), ALL)


def test_caveats_check_code_name_session_and_seq(scenario: Scenario) -> None:
    op = put(scenario.task, "f", 1)
    for caveat, denies in (
        ((4, (3,)), False),
        ((4, (1,)), True),
        ((5, ("f",)), False),
        ((5, ("g",)), True),
        ((6, 1), False),
        ((6, 0), True),
        ((8, b"s" * 16), False),
        ((8, b"t" * 16), True),
    ):
        authority = authority_with(ALL, scenario=scenario, caveats=(caveat,))
        result = authorize(scenario, op, authority, session=b"s" * 16)
        assert (result.verdict is Verdict.VOID) is denies
        assert result.reason == (f"caveat {caveat[0]} denies" if denies else "")
    creation = create(scenario.top, shared=b"k")
    assert is_valid(scenario, creation, ALL)
    only_f = authority_with(ALL, scenario=scenario, caveats=((5, ("f",)),))
    assert authorize(scenario, creation, only_f).verdict is Verdict.COUNTS, "it writes no field"


def test_task_state_changes_need_the_claim_permission(scenario: Scenario) -> None:
    claim = Op(ops.OP_CLAIM, 0, scenario.task, (), ops.Claim(1, 60))
    release = Op(ops.OP_RELEASE, 0, scenario.task, (), ops.Release(()))
    result = Op(ops.OP_RESULT, 0, scenario.task, (), ops.Result(1, ok=True, value=None))
    for op in (claim, release, result):
        assert (
            authorize(scenario, op, authority_with(CLAIM, scenario=scenario)).verdict
            is Verdict.COUNTS
        )
        assert (
            authorize(scenario, op, authority_with(ALL & ~CLAIM, scenario=scenario)).verdict
            is Verdict.VOID
        )


def test_reserved_operations_are_inert(scenario: Scenario) -> None:
    event = Op(ops.OP_EMIT, 0, scenario.task, (), ops.EmitEvent("x", 1))
    attest = Op(ops.OP_ATTEST, 0, scenario.task, (), ops.Reserved(ops.OP_ATTEST, (1, None)))
    for op in (event, attest):
        result = authorize(scenario, op, authority_with(ALL, scenario=scenario))
        assert result == Authorization(Verdict.VOID, "inert in this version")
