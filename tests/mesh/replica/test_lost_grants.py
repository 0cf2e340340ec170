"""Repair of a session's unsent writes when its grant was lost with part of the disk."""

from __future__ import annotations

import pytest

from capability.bodies import CAVEAT_SESSION, SESSION
from capability.entry import Entry
from capability.ids import session_id
from capability.keys import SeedSigner
from capability.permissions import COMMENT, MEMBER, READ
from capability.verdict import Verdict
from crdt.codec import encode
from mesh.core.records import PutEntry, PutMeta
from mesh.replica.repair.rebuild import RebuildResult, SalvagedHome, rebuild
from mesh.replica.repair.recovery import META_SET_ASIDE, WAIT_FOR_ONE, Recovery, encode_set_aside
from tests.mesh.replica.member import MemberHarness, field_of
from tests.mesh.replica.raw_writer import RawWriter, create, put, raw_writer
from tests.mesh.replica.scenario import Scenario

LOST = b"\7" * 32


# Setting the entry aside.


def rebuilt(scenario: Scenario, sent: tuple[int, int], *more: Entry) -> RebuildResult:
    salvaged = SalvagedHome(
        mesh_id=scenario.mesh.id,
        entries=[*scenario.node.log(), *more],
        meta={"sent": encode(sent)},
        pending=(),
        peers=(),
        proofs=(),
        unreadable=1,
        is_damaged=True,
    )
    author = scenario.bob.author
    return rebuild(salvaged, author=author, mode=WAIT_FOR_ONE, is_signed=lambda entry: True)


def set_aside_by(result: RebuildResult) -> bytes | None:
    metas = {r.key: r.value for r in result.records if isinstance(r, PutMeta)}
    return metas.get(META_SET_ASIDE)


def logged(result: RebuildResult) -> set[bytes]:
    return {r.entry.id for r in result.records if isinstance(r, PutEntry)}


def test_own_data_is_set_aside_from_the_first_entry_with_a_lost_grant() -> None:
    scenario = Scenario()
    before = scenario.bob.data(put(scenario.task, "f", 0))
    under_lost_grant = scenario.bob.data(put(scenario.task, "f", 1), leaf=LOST)
    after = scenario.bob.data(put(scenario.task, "f", 2))
    pin = scenario.bob.pin(scenario.first, leaf=LOST)
    others = [scenario.root.data(put(scenario.task, "f", at), leaf=LOST) for at in range(3)]
    result = rebuilt(scenario, (0, 1), before, under_lost_grant, after, pin, *others)
    assert set_aside_by(result) == encode_set_aside([under_lost_grant, after])
    stays = (*scenario.node.log(), before, pin, *others)
    assert logged(result) == {entry.id for entry in stays}


def test_sent_entry_stays_in_place_regardless_of_its_grant() -> None:
    scenario = Scenario()
    under_lost_grant = scenario.bob.data(put(scenario.task, "f", 1), leaf=LOST)
    after = scenario.bob.data(put(scenario.task, "f", 2))
    result = rebuilt(scenario, (0, 2), under_lost_grant, after)
    assert set_aside_by(result) is None
    assert {under_lost_grant.id, after.id} <= logged(result)


# Appending the entry again.


def recovered(harness: MemberHarness, signer: SeedSigner, set_aside: Entry) -> Entry:
    """Return the entry that recovery appends for an own entry that was set aside."""
    recovery = Recovery(harness.node.replica.entry_store, signer.public, WAIT_FOR_ONE, (set_aside,))
    _, (appended,) = recovery.finish(signer, harness.mesh.id, lambda entry: entry.body)
    return appended


def bobs_writer(harness: MemberHarness) -> RawWriter:
    """Return a writer for Bob's key, positioned after his node's last entry."""
    last = harness.node.log()[-1]
    own_writer = RawWriter(harness.bob.signer, harness.mesh, harness.bob.leaf)
    own_writer.tips[last.header.lane] = (last.header.seq, last.id, last.header.hlc)
    return own_writer


def test_entry_is_reissued_under_the_node_grant_not_another_sessions() -> None:
    harness = MemberHarness()
    own_writer = bobs_writer(harness)
    caveats = ((CAVEAT_SESSION, session_id("other")),)
    harness.node.receive([own_writer.grant(own_writer.author, akind=SESSION, caveats=caveats)])
    appended = recovered(
        harness, harness.bob.signer, own_writer.data(put(harness.task, "f", 1), leaf=LOST)
    )
    assert appended.header.leaf == harness.bob.leaf
    assert harness.value("f") == 1


def test_grant_that_makes_the_entry_valid_is_chosen() -> None:
    harness = MemberHarness()
    own_writer = bobs_writer(harness)
    # Anyone can issue this key a nearly useless grant, and it may come first.
    harness.node.receive([harness.root.grant(harness.bob.author, perms=READ) for _ in range(3)])
    (_, first), *_ = harness.node.replica.entry_store.ledger.grants_to(harness.bob.author)
    assert first.perms == READ
    data = own_writer.data(
        create(harness.task, own=(own_writer.author, 1)), put(harness.task, "f", 1), leaf=LOST
    )
    appended = recovered(harness, harness.bob.signer, data)
    assert appended.header.leaf == harness.bob.leaf
    assert harness.value("f") == 1


def test_a_roots_sessions_need_no_grant_of_its_node() -> None:
    harness = MemberHarness()
    appended = recovered(
        harness, harness.root.signer, harness.root.data(put(harness.task, "f", 1), leaf=LOST)
    )
    assert appended.header.leaf == b""
    verdict, _ = harness.node.replica.entry_store.ledger.validate(appended.header, appended.id)
    assert verdict is Verdict.COUNTS


def test_authority_entries_and_entries_without_another_grant_keep_theirs() -> None:
    harness = MemberHarness()
    pin = bobs_writer(harness).pin(harness.node.log()[0], leaf=LOST)
    assert recovered(harness, harness.bob.signer, pin) == pin
    carol = raw_writer(harness.mesh, "carol")
    data = carol.data(put(harness.task, "f", 1), leaf=LOST)
    assert recovered(harness, carol.signer, data) == data


def test_roots_own_entry_is_reissued_without_a_grant() -> None:
    harness = MemberHarness()
    harness.node.receive([harness.root.grant(harness.root.author)])
    set_aside = harness.root.data(put(harness.task, "f", 1))
    assert set_aside.header.leaf == b""
    assert recovered(harness, harness.root.signer, set_aside) == set_aside


def test_reissued_entry_uses_a_grant_valid_at_that_time() -> None:
    harness = MemberHarness()
    short_lived = harness.root.grant(harness.bob.author, exp_ms=harness.node.now.wall_ms + 1_000)
    own_writer = bobs_writer(harness)
    harness.node.receive([short_lived])
    set_aside = own_writer.data(put(harness.task, "f", 1), leaf=short_lived.id)
    harness.node.tick(2_000)
    # The entries that peers have at its position in the log.
    harness.node.write(field_of(harness, "g", 2))
    appended = recovered(harness, harness.bob.signer, set_aside)
    assert appended.header.leaf == harness.bob.leaf
    assert harness.value("f") == 1


def test_unchanged_entry_keeps_a_grant_that_has_since_expired() -> None:
    harness = MemberHarness()
    short_lived = harness.root.grant(harness.bob.author, exp_ms=harness.node.now.wall_ms + 1_000)
    set_aside = bobs_writer(harness).data(put(harness.task, "f", 1), leaf=short_lived.id)
    harness.node.receive([short_lived])
    harness.node.tick(2_000)
    harness.node.replica.entry_store.clock.tick(harness.node.now.wall_ms)
    assert recovered(harness, harness.bob.signer, set_aside) == set_aside
    assert harness.value("f") == 1


@pytest.mark.parametrize(
    ("nbf", "exp", "is_valid"), [(1, 9, False), (0, 1, True), (-9, 1, True), (-9, 0, False)]
)
def test_grant_validity_includes_its_start_and_excludes_its_end(
    nbf: int, exp: int, is_valid: bool
) -> None:
    harness = MemberHarness()
    own_writer = bobs_writer(harness)
    harness.node.tick(5_000)
    at = harness.node.now.wall_ms
    short_lived = harness.root.grant(harness.bob.author, nbf_ms=at + nbf, exp_ms=at + exp)
    harness.node.receive([short_lived])
    set_aside = own_writer.data(put(harness.task, "f", 1), leaf=short_lived.id)
    harness.node.write(field_of(harness, "g", 2))
    appended = recovered(harness, harness.bob.signer, set_aside)
    assert appended.header.hlc >> 16 == at
    assert appended.header.leaf == (short_lived.id if is_valid else harness.bob.leaf)


def test_chosen_grant_covers_the_entry_and_the_items_it_creates() -> None:
    harness = MemberHarness()
    carol = raw_writer(harness.mesh, "carol")
    first, second = (
        harness.root.grant(carol.author, perms=perms) for perms in (READ | COMMENT, MEMBER)
    )
    harness.node.receive([first, second])
    creation = create(harness.top, own=(carol.author, 1))
    entry = carol.data(creation, put(creation.node, "f", 1), leaf=LOST)
    assert recovered(harness, carol.signer, entry).header.leaf == second.id
    # If no grant covers it, the first is cited, and the entry shows as invalid.
    void = carol.data(put(harness.task, "x", 1, ns=6), leaf=LOST)
    assert recovered(harness, carol.signer, void).header.leaf == first.id
