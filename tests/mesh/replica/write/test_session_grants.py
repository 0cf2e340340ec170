"""Choosing the grant for a write: unexpired, covering, and the session's before the node's."""

from __future__ import annotations

import pytest

from capability import permissions
from capability.authority import Authority
from capability.bodies import (
    CAVEAT_CHILD_PERMS,
    CAVEAT_GRANTS,
    CAVEAT_ISSUE_BEFORE,
    CAVEAT_SEQ,
    CAVEAT_SESSION,
    JOIN,
    SESSION,
)
from capability.entry import LANE_AUTHORITY, LANE_DATA
from capability.ids import session_id
from capability.links import AuthorityEntry
from capability.ops import Op
from capability.verdict import Verdict
from mesh.core.errors import Denied
from mesh.core.inputs import Now
from mesh.core.records import PutMeta
from mesh.engine.hello import read_chain
from mesh.replica.write.grants import session_grant
from mesh.replica.write.session_grants import SessionGrants
from tests.mesh.replica.member import MemberHarness, field_of
from tests.mesh.replica.raw_writer import put, raw_writer
from tests.mesh.replica.world import TODAY_MS, node_of, seed


@pytest.fixture
def harness() -> MemberHarness:
    return MemberHarness()


def grants_of(harness: MemberHarness) -> SessionGrants:
    return harness.node.replica.writer.session_grants


def leaves(authorities: list[Authority]) -> list[bytes]:
    return [authority.leaf for authority in authorities]


def test_tip_is_the_head_of_each_own_log(harness: MemberHarness) -> None:
    own = harness.node.log()[-1]
    assert grants_of(harness).tip(LANE_DATA) == (own.header.seq, own.id)
    assert grants_of(harness).tip(LANE_AUTHORITY) == (0, harness.mesh.id)


def test_the_next_stamp_is_later_than_the_last_and_not_before_the_wall(
    harness: MemberHarness,
) -> None:
    last_ms = harness.node.replica.entry_store.clock.last >> 16
    assert grants_of(harness).stamp_ms(Now(0, last_ms + 7)) == last_ms + 7
    assert grants_of(harness).stamp_ms(Now(0, last_ms - 7)) == last_ms
    # When the clock's counter overflows, the timestamp moves on by a millisecond.
    for counter, ms in ((0xFFFE, last_ms), (0xFFFF, last_ms + 1)):
        harness.node.replica.entry_store.clock.last = last_ms << 16 | counter
        assert grants_of(harness).stamp_ms(Now(0, 0)) == ms


def test_grant_validity_includes_its_start_and_excludes_its_end(
    harness: MemberHarness,
) -> None:
    now = harness.node.now
    at = grants_of(harness).stamp_ms(now)
    bob = harness.bob.author
    times = {"early": (at + 1, at + 9), "now": (at, at + 1), "late": (at - 9, at)}
    issued = {
        name: harness.root.grant(bob, nbf_ms=nbf, exp_ms=exp) for name, (nbf, exp) in times.items()
    }
    harness.node.receive(list(issued.values()))
    chosen = leaves(grants_of(harness).candidates(b"", now))
    assert sorted(chosen) == sorted([harness.bob.leaf, issued["now"].id])


def test_root_prefers_its_own_authority(harness: MemberHarness) -> None:
    root = node_of(harness.mesh, harness.root.signer, [])
    grant = harness.root.grant(harness.root.author)
    root.receive([harness.node.log()[1], grant])
    chosen = SessionGrants(root.replica.entry_store, harness.root.author).candidates(b"", root.now)
    assert leaves(chosen) == [b"", grant.id]
    assert SessionGrants(root.replica.entry_store, b"?" * 32).candidates(b"", root.now) == []


def test_session_prefers_its_own_grant_and_never_uses_another_sessions(
    harness: MemberHarness,
) -> None:
    for name in ("one", "two"):
        harness.node.write(field_of(harness, name), session=name)
    chosen = grants_of(harness).candidates(session_id("one"), harness.node.now)
    assert [authority.akind == SESSION for authority in chosen] == [True, False]
    assert chosen[0].caveats == ((8, session_id("one")),)
    assert leaves(grants_of(harness).candidates(b"", harness.node.now)) == [harness.bob.leaf]
    assert len(grants_of(harness).candidates(session_id("new"), harness.node.now)) == 1


def test_first_grant_that_covers_the_draft_is_chosen(harness: MemberHarness) -> None:
    admin = harness.root.grant(harness.bob.author, perms=permissions.ALL)
    harness.node.receive([admin])
    origins = harness.node.replica.store.authorization_origins()
    plain, config = put(harness.task, "f", 1), put(harness.task, "x", 1, ns=6)

    def covering(*draft: Op) -> bytes:
        return grants_of(harness).covering(draft, b"", harness.node.now, origins=origins).leaf

    assert covering(config) == covering(plain, config) == admin.id
    assert covering(plain) == leaves(grants_of(harness).candidates(b"", harness.node.now))[0]
    with pytest.raises(Denied, match="the item, or an ancestor of it, is not known on this node"):
        covering(plain, put(b"?" * 16, "f", 1))
    grants_of(harness).author = b"?" * 32
    with pytest.raises(Denied, match="has no valid grant") as caught:
        covering(plain)
    assert caught.value.hint


def test_draft_is_authorized_at_its_future_seq(harness: MemberHarness) -> None:
    bob = harness.bob.author
    seq = grants_of(harness).tip(LANE_DATA)[0] + 1
    perms = permissions.ALL
    beyond = harness.root.grant(bob, perms=perms, caveats=((CAVEAT_SEQ, seq - 1),))
    within = harness.root.grant(bob, perms=perms, caveats=((CAVEAT_SEQ, seq),))
    harness.node.receive([beyond])
    origins = harness.node.replica.store.authorization_origins()
    draft = [put(harness.task, "x", 1, ns=6)]
    with pytest.raises(Denied):
        grants_of(harness).covering(draft, b"", harness.node.now, origins=origins)
    harness.node.receive([within])
    chosen = grants_of(harness).covering(draft, b"", harness.node.now, origins=origins)
    assert chosen.leaf == within.id
    # Not if another entry will be appended before it.
    with pytest.raises(Denied):
        grants_of(harness).covering(draft, b"", harness.node.now, origins=origins, ahead=1)


def test_a_session_is_granted_what_it_lacks_and_may_have(harness: MemberHarness) -> None:
    now, session = harness.node.now, session_id("agent")
    (under,) = grants_of(harness).candidates(b"", now)
    needed = grants_of(harness).needed_grant(under, session, "agent", now)
    assert needed == session_grant(under, harness.bob.author, session, "agent")
    assert grants_of(harness).needed_grant(under, b"", "", now) is None
    harness.node.write(field_of(harness, "a"), session="agent")
    own = grants_of(harness).candidates(session, now)[0]
    assert grants_of(harness).needed_grant(own, session, "agent", now) is None
    # A node whose authority log has forked issues no more session grants.
    twins = [harness.bob.twin().pin(entry).signed_header for entry in harness.node.log()[:2]]
    assert grants_of(harness).needed_grant(under, session_id("b"), "b", now) is not None
    harness.node.replica.receive_proof(twins[0], twins[1], now)
    assert grants_of(harness).has_forked(LANE_AUTHORITY)
    assert not grants_of(harness).has_forked(LANE_DATA)
    assert grants_of(harness).needed_grant(under, session_id("b"), "b", now) is None


def test_non_delegable_grant_makes_no_session(harness: MemberHarness) -> None:
    now, bob = harness.node.now, harness.bob.author
    at = grants_of(harness).stamp_ms(now)
    bare = permissions.ALL & ~permissions.DELEGATE
    for caveats, perms, is_allowed in (
        ((), bare, False),
        # A session can get its node's permissions even without READ.
        ((), permissions.WRITE | permissions.DELEGATE, True),
        (((CAVEAT_CHILD_PERMS, permissions.READ),), permissions.ALL, False),
        (((CAVEAT_ISSUE_BEFORE, at),), permissions.ALL, False),
        (((CAVEAT_ISSUE_BEFORE, at + 1),), permissions.ALL, True),
        # It would be the first entry of this node's authority lane.
        (((CAVEAT_GRANTS, 0),), permissions.ALL, False),
        (((CAVEAT_GRANTS, 1),), permissions.ALL, True),
    ):
        entry = harness.root.grant(bob, perms=perms, caveats=caveats)
        harness.node.receive([entry])
        under = harness.node.replica.entry_store.ledger.authority(entry.id, bob)
        assert under is not None
        issued = grants_of(harness).needed_grant(under, session_id("s"), "s", now)
        assert (issued is not None) is is_allowed, (caveats, perms)


def test_sessions_are_granted_up_to_the_limit(
    harness: MemberHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mesh.replica.write.session_grants.SESSIONS_MAX", 2)
    now = harness.node.now
    (under,) = grants_of(harness).candidates(b"", now)
    for name in ("one", "two"):
        assert grants_of(harness).needed_grant(under, session_id(name), name, now) is not None
        harness.node.write(field_of(harness, name), session=name)
    assert grants_of(harness).needed_grant(under, session_id("three"), "three", now) is None


def test_write_does_not_scan_every_grant_issued_to_this_node(
    harness: MemberHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: with 10,000 grants, each write, and later each one after a grant, took 67 ms."""
    mal = raw_writer(harness.mesh, "mal")
    harness.node.receive([harness.root.grant(mal)])
    twin, signed = mal.twin(), [mal.grant(harness.bob) for _ in range(30)]
    caveats = ((CAVEAT_SESSION, session_id("0")),)
    forged = [mal.grant(harness.bob, akind=SESSION, caveats=caveats) for _ in range(9)]
    examined: list[bytes] = []
    real = AuthorityEntry.counts

    def counts(self: AuthorityEntry) -> bool:
        examined.append(self.id)
        return bool(real.__get__(self))

    harness.node.receive([*signed, *forged][:-5])
    signed += forged
    for number in range(5):
        harness.node.receive([signed[number - 5]])
        with monkeypatch.context() as patch:
            patch.setattr(AuthorityEntry, "counts", property(counts))
            effects = harness.submit(field_of(harness, "f", number), session=f"{number % 2}")
        harness.node.run(effects + harness.node.replica.seal())
    assert examined
    assert not {grant.id for grant in signed}.intersection(examined)
    chosen = grants_of(harness).candidates(b"", harness.node.now)
    assert leaves(chosen) == [harness.bob.leaf, *(grant.id for grant in signed[:30])]
    harness.node.receive([twin.grant(raw_writer(harness.mesh, "guest"))])
    assert leaves(grants_of(harness).candidates(b"", harness.node.now)) == [harness.bob.leaf]


def test_longest_lived_membership_grant_is_presented(harness: MemberHarness) -> None:
    """Otherwise anyone could get the node rejected, with a narrow or short-lived grant."""
    newcomer = node_of(harness.mesh, raw_writer(harness.mesh, "new").signer).replica
    narrow = [harness.root.grant(harness.bob.author, perms=permissions.COMMENT) for _ in range(3)]
    short_lived = [harness.root.grant(harness.bob.author, exp_ms=TODAY_MS) for _ in range(3)]
    joins = [harness.root.grant(harness.bob.author, akind=JOIN)]
    harness.node.receive(
        [*narrow, *short_lived, *joins, *(harness.root.grant(harness.bob) for _ in range(3))]
    )
    assert grants_of(harness).membership() == harness.bob.leaf
    chain = harness.node.replica.own_chain()
    evidence = read_chain(chain, newcomer, harness.bob.author)
    assert evidence.member is not None and evidence.member.id == harness.bob.leaf


def test_non_membership_grant_is_never_presented(harness: MemberHarness) -> None:
    carol = raw_writer(harness.mesh, "carol")
    own = harness.root.grant(carol, exp_ms=TODAY_MS + 10**9)
    narrow = harness.root.grant(carol.author, perms=permissions.COMMENT)
    join = harness.root.grant(carol.author, akind=JOIN)
    harness.node.receive([own, narrow, join])
    carols_grants = SessionGrants(harness.node.replica.entry_store, carol.author)
    assert (carols_grants.membership(), carols_grants.memberships()) == (own.id, [own.id])


def test_earliest_grants_are_ordered_by_longest_membership(
    harness: MemberHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mesh.replica.write.session_grants.MEMBERSHIPS_MAX", 2)
    carol = raw_writer(harness.mesh, "carol")
    issued = [harness.root.grant(carol.author, exp_ms=TODAY_MS + 10**9 + at) for at in (2, 3, 9)]
    harness.node.receive(issued)
    carols_grants = SessionGrants(harness.node.replica.entry_store, carol.author)
    assert carols_grants.memberships() == [issued[1].id, issued[0].id]
    assert carols_grants.membership() == issued[2].id


def test_incoming_connection_does_not_trigger_a_grant_scan(
    harness: MemberHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: anyone can connect, and with 2,000 grants each connection took 1 ms."""
    own = grants_of(harness)
    assert own.membership() == harness.bob.leaf
    with monkeypatch.context() as patch:
        patch.setattr(SessionGrants, "_of_node", lambda _: pytest.fail("they are looked at again"))
        assert own.membership() == harness.bob.leaf
    mal, carol = raw_writer(harness.mesh, "mal"), raw_writer(harness.mesh, "carol")
    harness.node.receive([harness.root.grant(mal)])
    twin, sole_grant = mal.twin(), mal.grant(carol)
    carols_grants = SessionGrants(harness.node.replica.entry_store, carol.author)
    assert carols_grants.membership() == b""
    harness.node.receive([sole_grant])
    assert carols_grants.membership() == sole_grant.id
    harness.node.receive([twin.grant(raw_writer(harness.mesh, "guest"))])
    assert carols_grants.membership() == b""
    second_grant = harness.root.grant(carol.author)
    harness.node.receive([second_grant])
    assert carols_grants.membership() == second_grant.id


def test_node_without_a_grant_presents_none(harness: MemberHarness) -> None:
    assert SessionGrants(harness.node.replica.entry_store, b"?" * 32).membership() == b""


def test_writes_do_not_depend_on_another_issuers_grant(harness: MemberHarness) -> None:
    """Otherwise a member above its inviter could invalidate its writes by forking its own log."""
    ann, mal, cec = (raw_writer(harness.mesh, name) for name in ("ann", "mal", "cec"))
    node = node_of(harness.mesh, cec.signer, harness.node.log()[1:])
    node.receive([harness.root.grant(mal), harness.bob.grant(ann), ann.grant(cec)])
    twin = mal.twin()
    node.receive([mal.grant(cec)])
    ranks = [
        authority.rank for _, authority in node.replica.entry_store.ledger.grants_to(cec.author)
    ]
    assert ranks == [2, 3]
    node.write(field_of(harness, "f", 7))
    last = node.log()[-1]
    assert last.header.leaf == cec.leaf
    node.receive([twin.grant(raw_writer(harness.mesh, "guest"))])
    assert node.replica.entry_store.ledger.validate(last.header, last.id)[0] is Verdict.COUNTS


def test_a_later_grant_by_somebody_else_does_not_rename_a_member(harness: MemberHarness) -> None:
    mal, cec = raw_writer(harness.mesh, "mal"), raw_writer(harness.mesh, "cec")
    harness.node.receive([harness.root.grant(mal), harness.bob.grant(cec, label="cec")])
    by_mal = [mal.grant(cec, label=f"a thief {number}") for number in range(4)]
    harness.node.receive(by_mal)
    assert min(by_mal, key=lambda entry: entry.id).id < cec.leaf
    assert harness.node.replica.label(cec.author) == "cec"
    assert harness.node.replica.label(b"?" * 32) == ""


def test_new_member_writes_under_its_ticket_despite_earlier_grants(harness: MemberHarness) -> None:
    """Otherwise its first peer could deliver its own grant first, and later void its writes."""
    mal, ticket_key, cec = (raw_writer(harness.mesh, name) for name in ("mal", "door", "cec"))
    before = [harness.root.grant(mal), mal.grant(cec)]
    cec.leaf = b""
    joining = [harness.bob.grant(ticket_key, akind=JOIN), ticket_key.grant(cec)]
    node = node_of(harness.mesh, cec.signer)
    node.store.commit([PutMeta("join_seed", seed("door"))])
    node.reload()
    node.receive([*harness.node.log()[1:], *before])
    node.write(field_of(harness, "f", 1))
    assert node.log()[-1].header.leaf == before[-1].id
    node.receive(joining)
    node.write(field_of(harness, "f", 2))
    own = node.replica.writer.session_grants
    assert node.log()[-1].header.leaf == own.membership() == cec.leaf
    assert leaves(own.candidates(b"", node.now)) == [cec.leaf, before[-1].id]
