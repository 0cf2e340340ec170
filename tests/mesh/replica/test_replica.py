"""The replica as a whole: status, admission and resuming writes."""

from __future__ import annotations

import pytest

from capability import permissions
from capability.bodies import CAVEAT_CHILD_PERMS, JOIN, Pin, PinRow, decode_pin
from capability.entry import KIND_PIN, LANE_AUTHORITY, LANE_DATA, Entry
from capability.ids import worknode_id
from capability.keys import SeedSigner
from capability.limits import NEVER_MS
from crdt.cells import COUNTER, CounterCell
from crdt.hlc import pack
from mesh.core.effects import Emit, Log, Persist
from mesh.core.errors import Denied
from mesh.core.inputs import LOCAL, IssueGrant, Now
from mesh.core.limits import EXPECTED_MAX, SKEW_MS_MAX
from mesh.core.records import PutMeta, PutSnapshot
from mesh.core.writes import Increment
from mesh.replica.repair.rebuild import PlacedLog
from mesh.replica.repair.recovery import (
    DIVERGED_STORED,
    META_BLOCKED,
    META_RECOVER,
    META_SET_ASIDE,
    WAIT_FOR_ALL,
    encode_set_aside,
)
from mesh.replica.repair.reissue import META_REISSUE, META_REISSUED, META_STRANDED
from mesh.replica.repair.startup_rows import META_STARTUP_ROWS
from mesh.replica.replica import RESTORED, SNAPSHOT_ENTRIES
from mesh.replica.write.pending import META_EARLY
from tests.mesh.replica.member import MemberHarness, entries_of, field_of
from tests.mesh.replica.raw_writer import RawWriter, create, inc, put, raw_writer
from tests.mesh.replica.scenario import Scenario
from tests.mesh.replica.world import Node, node_of, seed

TICKET_KEY = SeedSigner(seed("door"))


# Status.


def test_one_hash_covers_both_frontiers() -> None:
    replica = Scenario().node.replica
    authority, data = replica.port.roots()
    assert replica.frontier_hash() == authority[:16] + data[:16]
    assert len(replica.frontier_hash()) == 32


def test_member_name_comes_from_its_member_grant() -> None:
    scenario = Scenario()
    carol = raw_writer(scenario.mesh, "carol")
    scenario.node.receive([scenario.root.grant(carol, akind=JOIN, label="door")])
    replica = scenario.node.replica
    assert replica.label(carol.author) == ""
    scenario.node.receive([scenario.root.grant(carol, label="Carol")])
    assert replica.label(carol.author) == "Carol"
    assert replica.label(b"?" * 32) == ""
    assert replica.name == "acme"


def test_stored_and_pending_entries_are_counted() -> None:
    scenario = Scenario()
    carol = raw_writer(scenario.mesh, "carol")
    creation = create(scenario.top, shared=b"later")
    early = scenario.bob.data(put(creation.node, "f", 1))
    parked = scenario.bob.data(
        put(scenario.task, "f", 1), hlc=pack(scenario.node.now.wall_ms + 10**9, 0)
    )
    scenario.bob.data(put(scenario.task, "f", 1))
    gap = scenario.bob.data(put(scenario.task, "f", 2))
    scenario.node.receive([early, parked, gap, carol.data(put(scenario.task, "f", 1))])
    assert scenario.node.replica.counts() == {
        "entries": 5,
        "worknodes": scenario.node.replica.store.count(),
        "deferred": 1,
        "waiting": 1,
        "parked": 1,
        "undecided": 1,
        "pending": 0,
    }
    assert scenario.node.replica.lowest_deferred(scenario.bob.author, LANE_DATA) == gap.header.seq
    assert scenario.node.replica.lowest_deferred(scenario.bob.author, LANE_AUTHORITY) == 0


def test_the_own_chain_is_that_of_a_member_not_of_a_session() -> None:
    harness = MemberHarness()
    replica = harness.node.replica
    member = replica.port.chain_of(harness.bob.leaf)
    assert replica.own_chain() == member
    harness.node.write(field_of(harness, "a"), session="agent")
    assert replica.own_chain() == member
    root = node_of(harness.mesh, harness.root.signer)
    assert root.replica.own_chain() == (harness.mesh.genesis.encode(),)
    stranger = node_of(harness.mesh, SeedSigner(seed("stranger")))
    assert stranger.replica.own_chain() == ()


# Joining: the inviter's pins, and who receives them.


def invite(node: Node, scope: bytes) -> bytes:
    request = IssueGrant(1, TICKET_KEY.public, JOIN, (scope,), permissions.MEMBER, 8, NEVER_MS)
    effects, grant_id = node.replica.issue_grant(request, node.now)
    node.run(effects)
    return grant_id


def use(harness: MemberHarness, leaf: bytes, name: str) -> tuple[RawWriter, Entry]:
    ticket_writer, guest = RawWriter(TICKET_KEY, harness.mesh, leaf), raw_writer(harness.mesh, name)
    now = pack(harness.node.now.wall_ms, 9)
    return guest, ticket_writer.grant(guest, entry={"hlc": now})


def test_the_inviter_pins_the_first_use_of_a_ticket() -> None:
    harness = MemberHarness()
    guest, entry = use(harness, invite(harness.node, harness.top), "guest")
    _, effects, _ = harness.node.replica.receive([entry.encode()], harness.node.now)
    harness.node.run(effects)
    (pin,) = [e for e in entries_of(effects) if e.header.kind == KIND_PIN]
    assert decode_pin(pin.body) == Pin((PinRow(TICKET_KEY.public, (1, entry.id), None),), 0)
    assert pin.header.leaf == harness.bob.leaf
    assert pin in harness.node.replica.take_new_entries()
    assert harness.node.replica.take_new_entries() == []
    assert guest.author in harness.node.replica.entry_store.ledger.members()
    # The guest presents the pin with its chain, so that peers need not have seen the join.
    guest_node = node_of(harness.mesh, guest.signer, harness.node.log()[1:])
    chain = guest_node.replica.own_chain()
    assert chain == (*guest_node.replica.port.chain_of(entry.id), pin.encode())
    # No other node pins, and data entries are not pinned.
    data = guest.data(put(harness.task, "f", 1))
    _, effects, _ = harness.node.replica.receive([data.encode()], harness.node.now)
    assert entries_of(effects) == [data]


def test_a_root_pins_by_itself() -> None:
    harness = MemberHarness()
    root = node_of(harness.mesh, harness.root.signer, harness.node.log()[1:])
    root.reload()
    leaf = invite(root, harness.top)
    _, entry = use(harness, leaf, "guest")
    _, effects, _ = root.replica.receive([entry.encode()], root.now)
    (pin,) = entries_of(effects)[1:]
    assert (pin.header.leaf, pin.header.author) == (b"", harness.root.author)


def test_pin_rows_are_sorted_and_a_stopped_writer_makes_no_pin() -> None:
    harness = MemberHarness()
    writer, now = harness.node.replica.writer, harness.node.now
    rows = [PinRow(key * 32, (1, key * 32), None) for key in (b"b", b"a")]
    (pin,) = entries_of(writer.pin(rows, harness.bob.leaf, now))
    assert decode_pin(pin.body) == Pin((rows[1], rows[0]), 0)
    writer.blocked = "because"
    assert writer.pin(rows, harness.bob.leaf, now) == []
    writer.blocked = ""
    headers = [
        RawWriter(harness.bob.signer, harness.mesh, harness.bob.leaf).pin(entry).signed_header
        for entry in harness.node.log()[:2]
    ]
    harness.node.replica.receive_proof(headers[0], headers[1], now)
    assert writer.session_grants.has_forked(LANE_AUTHORITY)
    assert writer.pin(rows, harness.bob.leaf, now) == []


def test_first_covering_grant_is_delegated() -> None:
    harness = MemberHarness()
    extra = harness.root.grant(harness.bob.author, perms=permissions.ALL)
    mask = ((CAVEAT_CHILD_PERMS, permissions.READ),)
    harness.node.receive(
        [extra, harness.root.grant(harness.bob.author, perms=permissions.ALL, caveats=mask)]
    )

    def issue(perms: int) -> Entry:
        request = IssueGrant(1, b"k" * 32, 0, (harness.top,), perms, 8, NEVER_MS)
        effects, _ = harness.node.replica.issue_grant(request, harness.node.now)
        harness.node.run(effects)
        return entries_of(effects)[0]

    assert issue(permissions.ADMIN).header.leaf == extra.id
    with pytest.raises(Denied, match="may not grant"):
        issue(1 << 20)


# Work that waits for peers.


def with_row(harness: MemberHarness) -> None:
    harness.node.run(harness.submit(Increment(harness.task, 0, "n", 1), level=LOCAL))
    harness.node.reload()


def test_startup_rows_are_released_when_a_peer_is_in_sync_and_the_writer_runs() -> None:
    harness = MemberHarness()
    with_row(harness)
    replica, now = harness.node.replica, harness.node.now
    assert replica.startup_rows.is_waiting
    assert replica.resume_reissue(list, now) == []
    assert replica.startup_rows.is_waiting
    replica.writer.blocked = "because"
    replica.resume_reissue(lambda: [b"p" * 32], now)
    assert replica.startup_rows.is_waiting
    replica.writer.blocked = ""
    assert replica.resume_reissue(lambda: [b"p" * 32], now) == []
    assert not replica.startup_rows.is_waiting
    assert replica.pending.due_ms == 0
    harness.node.run(replica.seal_pending(now))
    assert replica.counts()["pending"] == 0
    assert not any(map(harness.node.store.meta, (META_STARTUP_ROWS, META_EARLY)))


def test_peer_sync_state_is_not_queried_while_nothing_waits() -> None:
    harness = MemberHarness()

    def nobody() -> list[bytes]:
        raise AssertionError("asked")

    assert harness.node.replica.resume_reissue(nobody, harness.node.now) == []


def test_old_keys_writes_are_reissued_when_due() -> None:
    harness = MemberHarness()
    carol = raw_writer(harness.mesh, "carol")
    entries = [carol.data(inc(harness.task, "n", 1)) for _ in range(2)]
    harness.node.store.commit(
        [PutMeta(META_STRANDED, encode_set_aside(entries)), PutMeta(META_REISSUE, WAIT_FOR_ALL)]
    )
    harness.node.reload()
    replica = harness.node.replica
    assert replica.reissue.is_active
    assert replica.resume_reissue(list, harness.node.now) == []
    effects = replica.resume_reissue(lambda: [harness.root.author], harness.node.now)
    harness.node.run(effects)
    assert len(entries_of(effects)) == 2
    assert any(isinstance(effect, Emit) for effect in effects)
    assert not replica.reissue.is_active
    assert not any(map(harness.node.store.meta, (META_STRANDED, META_REISSUE, META_REISSUED)))


def test_replica_wakes_for_parked_entries_and_reissues() -> None:
    scenario = Scenario()
    replica = scenario.node.replica
    assert replica.wake_mono_ms is None
    replica.reissue.due_ms = 70
    assert replica.wake_mono_ms == 70
    future = scenario.node.now.wall_ms + SKEW_MS_MAX + 50
    scenario.node.receive([scenario.bob.data(put(scenario.task, "f", 2), hlc=pack(future, 0))])
    assert replica.wake_mono_ms == scenario.node.now.mono_ms + 50
    replica.reissue.due_ms = 30
    assert replica.wake_mono_ms == 30
    replica.reissue.due_ms = None
    later = Now(scenario.node.now.mono_ms + 7, scenario.node.now.wall_ms + 20)
    replica.track_clocks(later)
    assert replica.wake_mono_ms == later.mono_ms + 30
    assert replica.wake(later) == []
    due = Now(later.mono_ms + 30, later.wall_ms + 30)
    assert [type(effect) for effect in replica.wake(due)] == [Persist, Emit]
    assert replica.wake_mono_ms is None


# A home that recovers.


def recovering(harness: MemberHarness, *set_aside: Entry) -> Node:
    metas = [PutMeta(META_RECOVER, WAIT_FOR_ALL)]
    if set_aside:
        metas.append(PutMeta(META_SET_ASIDE, encode_set_aside(set_aside)))
    harness.node.store.commit(metas)
    harness.node.reload()
    return harness.node


@pytest.mark.parametrize("is_recovered", [False, True])
def test_recovering_home_reports_awaited_peers_and_then_resumes(is_recovered: bool) -> None:
    harness = MemberHarness()
    set_aside = RawWriter(harness.bob.signer, harness.mesh, harness.bob.leaf)
    own = harness.node.log()[-1]
    set_aside.tips[LANE_DATA] = (own.header.seq, own.id, own.header.hlc)
    with_row(harness)
    (row,) = harness.node.replica.pending.of_node(harness.task)
    extra = set_aside.data(inc(harness.task, "n", 5), hlc=row.hlc)
    node = recovering(harness, *(() if is_recovered else (extra,)))
    replica = node.replica
    node.run(replica.finish())
    assert replica.writer.blocked.endswith(
        f"{harness.root.author.hex()[:8]} to report how much of its log they have"
    )
    if is_recovered:
        node.receive([extra])
    head = (extra if is_recovered else own).signed_header
    assert replica.check_heads([None, head], harness.root.author) == ""
    effects = replica.finish()
    node.run(effects)
    assert replica.writer.blocked == ""
    assert [effect.event for effect in effects if isinstance(effect, Log)] == ["node.recovered"]
    assert entries_of(effects) == replica.take_new_entries() == ([] if is_recovered else [extra])
    cell = replica.store.cell(harness.task, (0, "n", COUNTER))
    assert isinstance(cell, CounterCell) and cell.total == 5
    assert replica.port.own_heads(harness.bob.author)[1] == extra.header.seq
    # If the recovered log has a later write to a row's field, the row was already logged.
    assert replica.counts()["pending"] == len(node.store.pending()) == (not is_recovered)
    assert replica.pending.due_ms == (None if is_recovered else 0)
    assert replica.finish() == []
    node.reload()
    assert not node.replica.recovery.is_active
    assert node.replica.writer.blocked == ""


def test_fork_of_the_own_log_is_recorded_permanently() -> None:
    harness = MemberHarness()
    node = recovering(harness)
    other = RawWriter(harness.bob.signer, harness.mesh, harness.bob.leaf).data(
        put(harness.task, "f", 1)
    )
    assert node.replica.check_heads([None, other.signed_header], harness.root.author) == RESTORED
    assert node.replica.writer.blocked == DIVERGED_STORED
    node.run(node.replica.finish())
    assert node.replica.writer.blocked == DIVERGED_STORED, "no sentence takes its place"
    assert node.store.meta(META_BLOCKED) == DIVERGED_STORED.encode()


def test_home_behind_its_peers_stops_once() -> None:
    harness = MemberHarness()
    replica = harness.node.replica
    extra = RawWriter(harness.bob.signer, harness.mesh, harness.bob.leaf)
    own = harness.node.log()[-1]
    extra.tips[LANE_DATA] = (own.header.seq, own.id, own.header.hlc)
    entries = [extra.data(put(harness.task, "f", at)) for at in range(2)]
    for number, entry in enumerate(entries):
        _, effects, _ = replica.receive([entry.encode()], harness.node.now)
        harness.node.run(effects)
        stops = [e for e in effects if isinstance(e, Log) and e.event == "home.restored"]
        assert len(stops) == (number == 0)
    assert replica.writer.blocked == RESTORED
    assert harness.node.store.meta(META_BLOCKED) == RESTORED.encode()
    harness.node.reload()
    assert harness.node.replica.writer.blocked == RESTORED


# Its own snapshot.


def test_snapshot_is_made_after_enough_entries() -> None:
    scenario = Scenario()
    replica = scenario.node.replica
    assert replica.snapshot() == []
    last = replica.table.last
    assert last < SNAPSHOT_ENTRIES
    assert replica.snapshot(least=last + 1) == []
    (persist,) = replica.snapshot(least=last)
    assert isinstance(persist, Persist)
    (record,) = persist.records
    assert isinstance(record, PutSnapshot) and record.n == last
    scenario.node.run([persist])
    assert replica.snapshot(least=1) == []
    scenario.node.reload()
    assert scenario.node.replica.snapshot_n == last
    scenario.node.receive([scenario.bob.data(put(scenario.task, "f", 2))])
    assert len(scenario.node.replica.snapshot(least=1)) == 1


# Rarely used paths.


def test_origins_stated_only_by_an_unauthorized_own_entry_are_forgotten() -> None:
    scenario = Scenario()
    twin = scenario.bob.twin()
    creation = create(scenario.top, shared=b"stray")
    stray, rival = scenario.bob.data(creation), twin.data(put(scenario.task, "f", 1))
    scenario.node.receive([stray, rival])
    entry_store = scenario.node.replica.entry_store
    n = entry_store.table.number[stray.id]
    entry_store.table.required[n] = 1
    entry_store.fold.learn_origin(creation.node, creation.payload)  # type: ignore[arg-type]
    entry_store.drop_if_not_required(n)
    assert entry_store.table.required[n] == 0
    assert creation.node == worknode_id(scenario.top, 1, b"stray")
    assert creation.node not in entry_store.store.origins
    first = entry_store.table.number[scenario.first.id]
    assert entry_store.drop_if_not_required(first) == set()
    assert entry_store.table.required[first] == 1


def test_expected_entries_are_bounded_and_the_oldest_is_evicted() -> None:
    entry_store = Scenario().node.replica.entry_store
    ids = [at.to_bytes(32, "big") for at in range(EXPECTED_MAX + 1)]
    entry_store.expect(ids[:-1])
    entry_store.expect(ids[:1])
    assert len(entry_store.expected) == EXPECTED_MAX
    entry_store.expect(ids[-1:])
    assert ids[1] not in entry_store.expected
    assert list(entry_store.expected)[-2:] == [ids[0], ids[-1]]


def test_a_log_is_placed_in_parts() -> None:
    scenario = Scenario()
    first, second, third = (scenario.bob.data(put(scenario.task, "f", at)) for at in range(3))
    log = PlacedLog(scenario.node.replica.entry_store.ledger)
    log.take([third])
    log.take([second])
    assert (log.placed, log.left) == ([], [third, second])
    log.take([second, first])
    assert log.placed == [first, second]
    assert log.left == [third, second]
