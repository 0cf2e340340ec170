"""Admission of entries from a peer, and the result reported to its link."""

from __future__ import annotations

import pytest
from attrs import evolve

from capability.entry import LANE_AUTHORITY, LANE_DATA, Entry
from capability.keys import SeedSigner
from mesh.core.limits import REFUSALS_KEPT_MAX
from mesh.core.records import PutEntry
from mesh.replica.admission import Admission, Admitted, BadEntry, Refusal
from tests.mesh.replica.member import MemberHarness
from tests.mesh.replica.raw_writer import RawWriter, put, raw_writer
from tests.mesh.replica.scenario import Scenario
from tests.mesh.replica.world import new_mesh, node_of, seed


@pytest.fixture
def scenario() -> Scenario:
    return Scenario()


def admission_of(scenario: Scenario) -> Admission:
    return scenario.node.replica.admission


def receive(scenario: Scenario, *entries: Entry) -> Admitted:
    batch = [entry.encode() for entry in entries]
    return admission_of(scenario).receive(batch, wall_ms=scenario.node.now.wall_ms)


def data(scenario: Scenario, by: RawWriter | None = None, **options: object) -> Entry:
    return (by or scenario.bob).data(put(scenario.task, "f", 1), **options)  # type: ignore[arg-type]


def position(entry: Entry) -> tuple[bytes, int, int]:
    return entry.header.author, entry.header.lane, entry.header.seq


def test_entry_that_extends_its_log_is_stored_and_recorded(scenario: Scenario) -> None:
    entries = [data(scenario), data(scenario)]
    last = scenario.node.replica.table.last
    outcome = receive(scenario, *entries)
    assert outcome.stored == entries
    assert outcome.records == [
        PutEntry(last + at, entry, (scenario.task,), own=False)
        for at, entry in enumerate(entries, start=1)
    ]
    positions = [position(entry) for entry in entries]
    assert outcome == Admitted(stored=entries, records=outcome.records, new_positions=positions)


def test_known_entry_is_only_noted_as_seen(scenario: Scenario) -> None:
    carol = raw_writer(scenario.mesh, "carol")
    early = data(scenario, carol)
    data(scenario)
    behind = data(scenario)
    receive(scenario, early, behind)
    outcome = receive(scenario, scenario.first, behind, early)
    assert outcome == Admitted(
        known_positions=[position(scenario.first), position(behind), position(early)],
        unknown={carol.author},
    )


def test_entry_after_a_gap_waits_until_it_is_filled(scenario: Scenario) -> None:
    first, second, third = (data(scenario) for _ in range(3))
    outcome = receive(scenario, third, second)
    positions = [position(third), position(second)]
    assert outcome == Admitted(gaps={(scenario.bob.author, LANE_DATA)}, new_positions=positions)
    # In order of arrival; none is examined again before the gap is filled.
    assert list(admission_of(scenario).deferred.entries) == [third.id, second.id]
    outcome = receive(scenario, first)
    # The sender of the first entry is not credited with the others, which it did not send.
    assert (outcome.stored, outcome.new_positions) == ([first, second, third], [position(first)])
    assert len(admission_of(scenario).deferred) == 0


def test_entry_of_an_unknown_author_waits_for_admission(scenario: Scenario) -> None:
    carol = raw_writer(scenario.mesh, "carol")
    grant = scenario.root.grant(carol)
    first, second = data(scenario, carol), data(scenario, carol)
    pin = carol.pin(scenario.first)
    outcome = receive(scenario, second, first, pin)
    positions = [position(second), position(first), position(pin)]
    assert outcome == Admitted(unknown={carol.author}, new_positions=positions)
    outcome = receive(scenario, grant)
    assert outcome.stored == [grant, pin, first, second]
    assert outcome.introduced == [carol.author]
    assert len(admission_of(scenario).waiting) == 0
    assert scenario.node.replica.entry_store.new_authors == []


def test_conflicting_predecessor_is_reported(scenario: Scenario) -> None:
    twin = scenario.bob.twin()
    receive(scenario, data(scenario), data(scenario))
    twin.data(put(scenario.task, "g", 1))
    elsewhere = twin.data(put(scenario.task, "g", 2))
    outcome = receive(scenario, elsewhere)
    assert outcome == Admitted(
        mismatches={(scenario.bob.author, LANE_DATA): elsewhere.header.seq - 1}
    )
    assert elsewhere.id not in scenario.node.replica.table.number


def test_known_fork_is_not_searched_for_again_above_it(scenario: Scenario) -> None:
    key = (scenario.bob.author, LANE_DATA)
    early, twin, third = scenario.bob.twin(), scenario.bob.twin(), scenario.bob.twin()
    main = [data(scenario) for _ in range(3)]
    outcome = receive(scenario, *main, twin.data(put(scenario.task, "g", 1)))
    assert (outcome.forked, outcome.settled) == ([key], {key})
    third.data(put(scenario.task, "h", 1))
    above = third.data(put(scenario.task, "h", 2))
    assert receive(scenario, above).mismatches == {}
    early.tips[LANE_DATA] = (0, scenario.mesh.id, scenario.first.header.hlc)
    early.data(put(scenario.task, "k", 1))
    below = early.data(put(scenario.task, "k", 2))
    assert receive(scenario, below).mismatches == {key: 1}


def test_permanent_rejection_has_a_reason(scenario: Scenario) -> None:
    stale = data(scenario, hlc=scenario.first.header.hlc)
    outcome = receive(scenario, stale)
    refusal = Refusal(*position(stale), "timestamp is not after the previous entry's")
    assert outcome == Admitted(refused=[refusal])
    assert admission_of(scenario).refusals == [refusal]
    with pytest.raises(BadEntry, match="another mesh"):
        receive(scenario, new_mesh("other").genesis)


def test_stored_rejections_are_bounded(scenario: Scenario) -> None:
    for number in range(REFUSALS_KEPT_MAX + 2):
        admission_of(scenario).refuse(scenario.first, str(number), Admitted())
    reasons = [refusal.reason for refusal in admission_of(scenario).refusals]
    assert reasons == [str(number) for number in range(2, REFUSALS_KEPT_MAX + 2)]


def test_expected_entry_is_accepted_even_if_its_log_is_full(
    scenario: Scenario, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scenario.node.replica.entry_store.ledger, "_branch_entries_max", 1)
    twins = [scenario.bob.twin() for _ in range(3)]
    receive(scenario, data(scenario))
    branch = [twin.data(put(scenario.task, "g", at)) for at, twin in enumerate(twins)]
    outcome = receive(scenario, *branch[:2])
    assert [refusal.reason for refusal in outcome.refused] == ["the author's log is full"]
    scenario.node.replica.entry_store.expect([branch[2].id])
    assert receive(scenario, branch[2]).stored == [branch[2]]


def test_entries_before_a_bad_one_are_stored_and_later_ones_are_not(scenario: Scenario) -> None:
    good, after = data(scenario), data(scenario)
    forged = evolve(after, signature=bytes(64))
    with pytest.raises(BadEntry) as caught:
        receive(scenario, good, forged, after)
    assert caught.value.outcome.stored == [good]
    assert caught.value.code == "bad_entry"
    assert after.id not in scenario.node.replica.table.number


# The node's own log.


def test_others_cannot_write_to_the_own_log() -> None:
    harness = MemberHarness()
    replica = harness.node.replica
    own_writer = RawWriter(harness.bob.signer, harness.mesh, harness.bob.leaf)
    own = harness.node.log()[-1]
    other = own_writer.data(put(harness.task, "f", 1))
    beyond = own_writer.data(put(harness.task, "f", 2))
    for entry in (other, beyond):
        outcome = replica.admission.receive([entry.encode()], wall_ms=harness.node.now.wall_ms)
        assert outcome.own_branch
        reason = "conflicts with this node's own log"
        assert outcome.refused == [Refusal(*position(entry), reason)]
        assert outcome.stored == [] and outcome.mismatches == {}
    own_writer.tips[LANE_DATA] = (own.header.seq, own.id, own.header.hlc)
    further = own_writer.data(put(harness.task, "f", 3))
    outcome = replica.admission.receive([further.encode()], wall_ms=harness.node.now.wall_ms)
    assert outcome.own_branch and outcome.stored == [further]
    outcome = replica.admission.receive([own.encode()], wall_ms=harness.node.now.wall_ms)
    assert not outcome.own_branch
    twin = RawWriter(harness.root.signer, harness.mesh, b"").data(put(harness.task, "f", 4))
    outcome = replica.admission.receive([twin.encode()], wall_ms=harness.node.now.wall_ms)
    assert not outcome.own_branch


def test_entry_buffered_behind_a_branch_of_the_own_log_is_not_examined() -> None:
    harness = MemberHarness()
    admission, own_writer = (
        harness.node.replica.admission,
        RawWriter(harness.bob.signer, harness.mesh, harness.bob.leaf),
    )
    _, second, third, fourth = (own_writer.data(put(harness.task, "f", at)) for at in range(4))
    for entry in (third, fourth, second):
        outcome = admission.receive([entry.encode()], wall_ms=harness.node.now.wall_ms)
        assert outcome.own_branch
    assert [position(second)[2]] == [refusal.seq for refusal in outcome.refused]
    assert list(admission.deferred.entries) == [third.id, fourth.id]


# Proofs.


def test_proof_reports_what_it_changed(scenario: Scenario) -> None:
    key = (scenario.bob.author, LANE_DATA)
    first, second = (data(scenario, scenario.bob.twin(), session=bytes([at]) * 16) for at in (1, 2))
    headers = (first.signed_header, second.signed_header)
    outcome = admission_of(scenario).receive_proof(*headers)
    assert outcome == Admitted(forked=[key], settled={key})
    assert admission_of(scenario).receive_proof(*headers) == Admitted()
    assert key in scenario.node.replica.entry_store.moved


def test_buffered_proof_above_another_entry_reveals_an_earlier_fork(scenario: Scenario) -> None:
    key = (scenario.bob.author, LANE_DATA)
    twin, distant = scenario.bob.twin(), scenario.bob.twin()
    receive(scenario, data(scenario), data(scenario))
    twin.data(put(scenario.task, "g", 1))
    pair = [twin.twin().data(put(scenario.task, "g", at)).signed_header for at in (2, 3)]
    outcome = admission_of(scenario).receive_proof(pair[0], pair[1])
    assert outcome == Admitted(mismatches={key: 2})
    for _ in range(4):
        distant.data(put(scenario.task, "h", 1))
    pair = [distant.twin().data(put(scenario.task, "h", at)).signed_header for at in (2, 3)]
    assert admission_of(scenario).receive_proof(pair[0], pair[1]) == Admitted()


def test_invalid_proof_closes_the_link(scenario: Scenario) -> None:
    first, second = (data(scenario, scenario.bob.twin(), session=bytes([at]) * 16) for at in (1, 2))
    good, other = first.signed_header, second.signed_header
    for one, two in (
        (good, good),
        (good, scenario.first.signed_header),
        (evolve(good, signature=bytes(64)), other),
        (good, evolve(other, signature=bytes(64))),
    ):
        with pytest.raises(BadEntry) as caught:
            admission_of(scenario).receive_proof(one, two)
        assert caught.value.outcome == Admitted()
    assert scenario.node.replica.forked() == []


def test_proof_about_an_unknown_author_has_no_effect_yet(scenario: Scenario) -> None:
    carol = raw_writer(scenario.mesh, "carol")
    headers = [
        data(scenario, carol.twin(), session=bytes([at]) * 16).signed_header for at in (1, 2)
    ]
    assert admission_of(scenario).receive_proof(headers[0], headers[1]) == Admitted()
    observer = node_of(scenario.mesh, SeedSigner(seed("other")))
    assert observer.replica.forked() == []
    assert scenario.node.replica.port.row(carol.author, LANE_AUTHORITY).seq == 0
