"""Which pins apply to a grant, and so how far its entries are valid on a forked log's branch."""

from __future__ import annotations

import pytest

from capability.permissions import ALL, REVOKE
from capability.verdict import Reason
from tests.capability.story import COUNTS, Mesh, void


@pytest.fixture
def mesh() -> Mesh:
    return Mesh()


def test_revoker_does_not_bind_grants_of_equal_rank(mesh: Mesh) -> None:
    """Its pin still selects the branch, for the same author's entries under a lower grant."""
    mid, ann, warden = mesh.log("mid"), mesh.log("ann"), mesh.log("warden")
    for member in (mid, ann, warden):
        mesh.root.grant(member)
    below = mid.grant(ann.author)
    left, right = ann.twin(), ann.twin()
    beside, bound = left.data(), left.data(leaf=below.id)
    right.data("right")
    warden.pin(bound)
    ledger = mesh.ledger()
    assert ledger.validate(bound.header, bound.id) == COUNTS
    assert ledger.validate(beside.header, beside.id) == void(Reason.FORKED)


def test_a_revoker_binds_nothing_outside_its_scope(mesh: Mesh) -> None:
    docs, code = mesh.scope("docs"), mesh.scope("code")
    mid, ann, warden = mesh.log("mid"), mesh.log("ann"), mesh.log("warden")
    mesh.root.grant(mid)
    mesh.root.grant(warden, scopes=(docs,))
    mid.grant(ann, scopes=(code,))
    within = mid.grant(ann.author, scopes=(docs,))
    left, right = ann.twin(), ann.twin()
    outside, bound = left.data(), left.data(leaf=within.id)
    right.data("right")
    warden.pin(bound)
    ledger = mesh.ledger()
    assert ledger.validate(bound.header, bound.id) == COUNTS
    assert ledger.validate(outside.header, outside.id) == void(Reason.FORKED)


def test_each_link_of_a_chain_binds_the_grants_derived_from_it(mesh: Mesh) -> None:
    """This needs no REVOKE, and applies to every link of a chain of three."""
    ann, ben, cec = mesh.log("ann"), mesh.log("ben"), mesh.log("cec")
    without = ALL & ~REVOKE
    mesh.root.grant(ann, perms=without)
    ann.grant(ben, perms=without)
    ben.grant(cec, perms=without)
    left, right = cec.twin(), cec.twin()
    first, second = left.data("first"), left.data("second")
    right.data("right")
    ann.pin(first)
    ben.pin(second)
    ledger = mesh.ledger()
    assert ledger.validate(first.header, first.id) == COUNTS
    assert ledger.validate(second.header, second.id) == COUNTS


def test_root_key_binds_the_grants_derived_from_it(mesh: Mesh) -> None:
    ann, ben = mesh.log("ann"), mesh.log("ben")
    mesh.root.grant(ann, perms=ALL & ~REVOKE)
    ann.grant(ben, perms=ALL & ~REVOKE)
    left, right = ben.twin(), ben.twin()
    chosen = left.data("left")
    right.data("right")
    mesh.root.pin(chosen)
    ledger = mesh.ledger()
    assert ledger.validate(chosen.header, chosen.id) == COUNTS
