"""A restart from the log, or from a snapshot and the tail, has no visible effect."""

from __future__ import annotations

import pytest

from capability.entry import LANE_DATA, Entry
from capability.verdict import Reason, Verdict
from crdt.codec import decode, encode
from crdt.hlc import pack
from mesh.core.effects import Emit
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.records import PutMeta, PutSnapshot
from mesh.replica.repair.recovery import DIVERGED_STORED, META_BLOCKED, META_RECOVER, WAIT_FOR_ONE
from mesh.replica.state import snapshot
from tests.mesh.replica.checks import observable_state
from tests.mesh.replica.member import MemberHarness
from tests.mesh.replica.raw_writer import RawWriter, inc, put, raw_writer
from tests.mesh.replica.scenario import Scenario


def carol_of(scenario: Scenario) -> tuple[RawWriter, Entry]:
    carol = raw_writer(scenario.mesh, "carol")
    return carol, scenario.root.grant(carol)


def test_tail_after_a_snapshot_is_applied_once() -> None:
    # If the tail changes an entry's validity, its Worknodes are rebuilt from the whole log.
    scenario = Scenario()
    carol, grant = carol_of(scenario)
    scenario.node.receive([grant])
    second = scenario.root.grant(carol)
    undecided = carol.data(inc(scenario.task, "n", 1), leaf=second.id)
    scenario.node.receive([undecided])
    scenario.node.run(scenario.node.replica.snapshot(least=1))
    scenario.node.receive([second, scenario.bob.data(inc(scenario.task, "n", 10))])
    before = observable_state(scenario.node)
    scenario.node.reload()
    assert observable_state(scenario.node) == before
    cell = scenario.node.replica.store.cell(scenario.task, (0, "n", 7))
    assert (cell.total, cell.writes) == (11, 2)  # type: ignore[union-attr]


def test_restart_emits_only_new_events() -> None:
    scenario = Scenario()
    scenario.node.receive([scenario.bob.data(inc(scenario.task, "n", 1))])
    scenario.node.reload()
    assert scenario.node.replica.finish() == []
    entry = scenario.bob.data(inc(scenario.task, "n", 10))
    _, effects, _ = scenario.node.replica.receive([entry.encode()], scenario.node.now)
    events = [event for effect in effects if isinstance(effect, Emit) for event in effect.events]
    assert [(event.type, event.node) for event in events] == [("node.updated", scenario.task)]


def test_proof_whose_entries_are_not_stored_survives() -> None:
    scenario = Scenario()
    first, second = (scenario.bob.twin().data(put(scenario.task, "f", at)) for at in (1, 2))
    scenario.node.receive([scenario.bob.data(put(scenario.task, "f", 3))])
    _, effects, _ = scenario.node.replica.receive_proof(
        first.signed_header, second.signed_header, scenario.node.now
    )
    scenario.node.run(effects)
    before = observable_state(scenario.node)
    assert scenario.node.replica.forked() == [(scenario.bob.author, 1)]
    scenario.node.reload()
    assert observable_state(scenario.node) == before


def test_a_proof_that_waited_for_its_prev_survives() -> None:
    scenario = Scenario()
    between = scenario.bob.data(put(scenario.task, "f", 0))
    first, second = (scenario.bob.twin().data(put(scenario.task, "f", at)) for at in (1, 2))
    replica = scenario.node.replica
    _, effects, _ = replica.receive_proof(
        first.signed_header, second.signed_header, scenario.node.now
    )
    assert effects == []
    scenario.node.receive([between])
    before = observable_state(scenario.node)
    assert replica.forked() == [(scenario.bob.author, 1)]
    scenario.node.reload()
    assert observable_state(scenario.node) == before


def test_a_lesser_proof_of_the_same_fork_survives() -> None:
    scenario = Scenario()
    headers = sorted(
        (scenario.bob.twin().data(put(scenario.task, "f", at)).signed_header for at in range(4)),
        key=lambda half: half.id,
    )
    for pair in ((2, 3), (0, 1)):
        _, effects, _ = scenario.node.replica.receive_proof(
            headers[pair[0]], headers[pair[1]], scenario.node.now
        )
        scenario.node.run(effects)
    before = observable_state(scenario.node)
    scenario.node.reload()
    assert observable_state(scenario.node) == before


def test_applied_entry_is_parked_after_the_clock_steps_back() -> None:
    scenario = Scenario()
    future = pack(scenario.node.now.wall_ms + 2 * SKEW_MS_MAX, 0)
    before = scenario.node.replica.state_hash()
    scenario.node.receive([scenario.bob.data(inc(scenario.task, "n", 1), hlc=future)])
    scenario.node.tick(2 * SKEW_MS_MAX)
    scenario.node.run(scenario.node.replica.wake(scenario.node.now))
    after = scenario.node.replica.state_hash()
    assert after != before
    scenario.node.run(scenario.node.replica.snapshot(least=1))
    scenario.node.tick(-2 * SKEW_MS_MAX)
    scenario.node.reload()
    assert scenario.node.replica.state_hash() == before
    scenario.node.tick(2 * SKEW_MS_MAX)
    scenario.node.run(scenario.node.replica.wake(scenario.node.now))
    assert scenario.node.replica.state_hash() == after


@pytest.mark.parametrize("damage", ["version", "rules", "bytes", "ahead", "births", "worknodes"])
def test_a_snapshot_that_does_not_fit_is_not_used(damage: str) -> None:
    scenario = Scenario()
    before = observable_state(scenario.node)
    (persist,) = scenario.node.replica.snapshot(least=1)
    (record,) = persist.records  # type: ignore[union-attr]
    assert isinstance(record, PutSnapshot)
    value = decode(record.data, size_max=len(record.data), depth_max=32)
    assert isinstance(value, tuple)
    n, data = record.n, record.data
    match damage:
        case "version":
            data = encode((snapshot.FOLD_VERSION + 1, *value[1:]), depth_max=32)
        case "rules":
            data = encode((value[0], 99, *value[2:]), depth_max=32)
        case "bytes":
            data = data[:-1]
        case "births":
            data = encode((*value[:4], (encode(((b"n" * 16, b"p" * 16),)),), *value[5:]))
        case "worknodes":
            # The origins have been restored by then.
            data = encode((*value[:5], (encode(((1, 2, 3),)),), *value[6:]))
        case _:
            n += 1
    scenario.node.store.commit([PutSnapshot(n, data)])
    scenario.node.reload()
    assert observable_state(scenario.node) == before


def test_duplicated_home_stays_stopped_despite_peers_that_are_behind() -> None:
    harness = MemberHarness()
    node, head = harness.node, harness.node.log()[-1].signed_header
    marks = (PutMeta(META_BLOCKED, DIVERGED_STORED.encode()), PutMeta(META_RECOVER, WAIT_FOR_ONE))
    node.store.commit(marks)
    node.reload()
    assert node.replica.check_heads([None, head], harness.root.author) == ""
    node.run(node.replica.finish())
    assert node.replica.writer.blocked == DIVERGED_STORED


def test_a_fork_proof_outlasts_a_restart_while_its_author_is_not_introduced() -> None:
    """Otherwise the forked author would resume writing once its grant is valid again."""
    harness = MemberHarness()
    ann, cec = raw_writer(harness.mesh, "ann"), raw_writer(harness.mesh, "cec")
    harness.node.receive([harness.root.grant(ann)])
    twin = ann.twin()
    harness.node.receive([granted := ann.grant(cec)])
    first, second = (cec.twin().data(put(harness.task, "f", at)) for at in (1, 2))
    harness.node.receive([first])
    _, effects, _ = harness.node.replica.receive_proof(
        first.signed_header, second.signed_header, harness.node.now
    )
    harness.node.run(effects)
    harness.node.receive([twin.grant(b"\1" * 32)])
    assert not harness.node.replica.entry_store.ledger.introduced(cec.author)
    harness.node.reload()
    harness.node.receive([harness.root.pin(granted)])
    ledger = harness.node.replica.entry_store.ledger
    assert ledger.introduced(cec.author)
    assert (cec.author, LANE_DATA) in harness.node.replica.forked()
    assert ledger.validate(first.header, first.id) == (Verdict.VOID, Reason.FORKED)
    before = harness.node.replica.frontier_hash()
    harness.node.reload()
    assert harness.node.replica.frontier_hash() == before


def test_damaged_stop_reason_still_stops_the_writer() -> None:
    harness = MemberHarness()
    harness.node.store.commit([PutMeta(META_BLOCKED, b"\xff")])
    harness.node.reload()
    assert harness.node.replica.writer.blocked == "\N{REPLACEMENT CHARACTER}"
