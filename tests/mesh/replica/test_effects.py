"""A replica's effects for its driver: log lines, disk writes and their order."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from capability import permissions
from capability.bodies import JOIN, decode_pin
from capability.data_body import Data
from capability.entry import KIND_GENESIS, KIND_PIN, LANE_DATA, Entry
from capability.keys import SeedSigner
from capability.limits import NEVER_MS
from capability.verifier import Verifier, data_of
from crdt.codec import encode
from crdt.hlc import pack
from mesh.core.effects import Effect, Emit, Log, Persist
from mesh.core.events import Event
from mesh.core.inputs import IssueGrant, Now
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.records import PutEntry, PutMeta, PutProof, PutSnapshot
from mesh.replica.admission import Admitted
from mesh.replica.repair.recovery import META_RECOVER, WAIT_FOR_ALL
from mesh.replica.replica import RULES_VERSION, Replica
from mesh.replica.state import snapshot
from mesh.replica.state.entry_store import DISPLACEMENT_CHECK_MS
from tests.mesh.replica.checks import observer
from tests.mesh.replica.member import MemberHarness, entries_of
from tests.mesh.replica.raw_writer import RawWriter, create, move, put, raw_writer
from tests.mesh.replica.scenario import Scenario
from tests.mesh.replica.world import Node, seed


def lines(effects: list[Effect]) -> list[Log]:
    return [effect for effect in effects if isinstance(effect, Log)]


def listen(node: Node, entries: Sequence[Entry]) -> list[Event]:
    """Return the events that subscribers receive for *entries*, until nothing more is due."""
    replica = node.replica
    _, effects, _ = replica.receive([entry.encode() for entry in entries], node.now)
    replica.track_clocks(node.now)
    node.tick(DISPLACEMENT_CHECK_MS)
    effects += replica.wake(node.now)
    node.run(effects)
    return [event for effect in effects if isinstance(effect, Emit) for event in effect.events]


# Received.


def test_rejections_and_forks_are_logged() -> None:
    scenario = Scenario()
    author = scenario.bob.author.hex()
    twin = scenario.bob.twin()
    stale = scenario.bob.twin().data(put(scenario.task, "f", 1), hlc=scenario.first.header.hlc)
    batch = [
        stale,
        scenario.bob.data(put(scenario.task, "f", 1)),
        twin.data(put(scenario.task, "f", 2)),
    ]
    _, effects, _ = scenario.node.replica.receive([e.encode() for e in batch], scenario.node.now)
    at = (("author", author), ("lane", LANE_DATA))
    reason = ("reason", "timestamp is not after the previous entry's")
    assert lines(effects) == [
        Log("warning", "entry.refused", (*at, ("seq", 2), reason)),
        Log("error", "log.forked", at),
    ]


def test_a_home_that_is_a_copy_is_logged_as_an_error() -> None:
    harness = MemberHarness()
    own_writer = RawWriter(harness.bob.signer, harness.mesh, harness.bob.leaf)
    own = harness.node.log()[-1]
    own_writer.tips[LANE_DATA] = (own.header.seq, own.id, own.header.hlc)
    own_entry = own_writer.data(put(harness.task, "f", 1)).encode()
    _, effects, _ = harness.node.replica.receive([own_entry], harness.node.now)
    assert lines(effects) == [Log("error", "home.restored", ())]


def test_proof_is_stored_separately_only_if_the_log_lacks_a_half() -> None:
    """Whichever of two forked logs comes first."""
    scenario = Scenario()
    carol, dave = raw_writer(scenario.mesh, "carol"), raw_writer(scenario.mesh, "dave")
    entries = [scenario.root.grant(author) for author in (carol, dave)]
    headers = {}
    for author in (carol, dave):
        entries += [author.twin().data(put(scenario.task, "f", at)) for at in range(2)]
        headers[author.author] = sorted(
            (author.twin().data(put(scenario.task, "f", at)).signed_header for at in range(2, 4)),
            key=lambda half: half.id,
        )
    scenario.node.receive(entries)
    replica = scenario.node.replica
    settled = {(author.author, LANE_DATA) for author in (carol, dave)}
    assert set(replica.forked()) == settled
    assert replica._proofs(Admitted(settled=settled)) == []
    for author in (carol, dave):
        bare = Scenario()
        bare.node.receive(entries[:2])
        other = dave if author is carol else carol
        bare.node.receive([e for e in entries[2:] if e.header.author == other.author])
        first, second = headers[author.author]
        _, effects, _ = bare.node.replica.receive_proof(first, second, bare.node.now)
        proof = PutProof(author.author, LANE_DATA, encode((first.value(), second.value())))
        assert effects[0] == Persist((proof,))
        assert bare.node.replica._proofs(Admitted(settled=settled)) == [proof]


def test_each_use_of_a_ticket_in_a_batch_is_pinned_under_its_own_grant() -> None:
    harness = MemberHarness()
    now = harness.node.now
    harness.node.receive([harness.root.grant(harness.bob.author, perms=permissions.ALL)])
    ticket_keys, leaves = [], []
    for name, perms in (("one", permissions.MEMBER), ("two", permissions.ALL)):
        ticket_key = SeedSigner(seed(name))
        request = IssueGrant(1, ticket_key.public, JOIN, (harness.top,), perms, 8, NEVER_MS)
        effects, grant_id = harness.node.replica.issue_grant(request, now)
        harness.node.run(effects)
        leaves.append(entries_of(effects)[0].header.leaf)
        ticket_keys.append(RawWriter(ticket_key, harness.mesh, grant_id))
    assert len(set(leaves)) == 2
    uses = [
        ticket_key.grant(raw_writer(harness.mesh, "guest"), entry={"hlc": pack(now.wall_ms, 9)})
        for ticket_key in ticket_keys
    ]
    _, effects, _ = harness.node.replica.receive([use.encode() for use in uses], now)
    pins = [entry for entry in entries_of(effects) if entry.header.kind == KIND_PIN]
    pin_grants = {row.author: pin.header.leaf for pin in pins for row in decode_pin(pin.body).rows}
    assert pin_grants == {
        ticket_key.author: leaf for ticket_key, leaf in zip(ticket_keys, leaves, strict=True)
    }


# Events, and what a restart carries over.


def test_event_numbering_continues_after_a_restart() -> None:
    scenario = Scenario()
    cursors: list[int] = []
    for at in range(3):
        scenario.node.reload()
        entry = scenario.bob.data(put(scenario.task, "f", at), put(scenario.top, "g", at))
        _, effects, _ = scenario.node.replica.receive([entry.encode()], scenario.node.now)
        scenario.node.run(effects)
        events = [event for e in effects if isinstance(e, Emit) for event in e.events]
        cursors += [event.cursor for event in events]
    assert cursors == list(range(cursors[0], cursors[0] + 6))
    assert cursors[-1] == scenario.node.store.last_cursor()


def test_entry_waiting_for_its_grant_emits_events_once_valid() -> None:
    scenario = Scenario()
    grant = scenario.root.grant(scenario.bob)
    creation = create(scenario.top, own=(scenario.bob.author, 2))
    task = scenario.task
    early = scenario.bob.data(creation, put(task, "f", "early"), leaf=grant.id)
    events: list[tuple[str, bytes]] = []
    for entry in (
        early,
        grant,
        scenario.bob.data(put(task, "f", "late")),
        scenario.root.grant(scenario.bob),
    ):
        _, effects, _ = scenario.node.replica.receive([entry.encode()], scenario.node.now)
        scenario.node.run(effects)
        events += [
            (event.type, event.node) for e in effects if isinstance(e, Emit) for event in e.events
        ]
        if entry is early:
            assert events == []
    assert events == [
        ("node.created", creation.node),
        ("node.updated", task),
        ("node.updated", task),
    ]


def test_entry_unparked_during_downtime_emits_events() -> None:
    scenario = Scenario()
    node = scenario.node
    future = pack(node.now.wall_ms + SKEW_MS_MAX + 5_000, 0)
    entry = scenario.bob.data(put(scenario.task, "f", 1), hlc=future)
    assert listen(node, [entry]) == []
    for _ in range(2):
        node.tick(3_000)
        node.reload()
    assert node.replica.wake_mono_ms is not None
    assert node.replica.wake_mono_ms <= node.now.mono_ms
    assert [(event.type, event.hlc) for event in listen(node, [])] == [("node.updated", future)]
    node.reload()
    assert node.replica.wake_mono_ms is None
    assert listen(node, []) == []


def test_rollback_emits_events() -> None:
    """Otherwise a subscriber would forever show what a fork has undone."""
    scenario = Scenario()
    twin = scenario.bob.twin()
    events: list[Event] = []

    def receive(*entries: Entry) -> None:
        _, effects, _ = scenario.node.replica.receive(
            [e.encode() for e in entries], scenario.node.now
        )
        scenario.node.run(effects)
        events.extend(event for e in effects if isinstance(e, Emit) for event in e.events)

    creation = create(scenario.top, own=(scenario.bob.author, 2))
    receive(scenario.bob.data(creation, put(scenario.task, "f", 1)))
    assert {event.actor for event in events} == {scenario.bob.author}
    events.clear()
    receive(twin.data(put(scenario.task, "f", 2)))
    assert not scenario.node.replica.store.exists(creation.node)
    corrections = [(event.type, event.node, event.data) for event in events if not event.actor]
    assert corrections == [
        ("node.updated", node, ()) for node in sorted((creation.node, scenario.task))
    ]
    assert events[-1].hlc >= twin.tips[LANE_DATA][2]


def test_displaced_move_emits_an_event() -> None:
    """Two authors move two items under each other; all nodes apply only the older move."""
    scenario = Scenario()
    carol = raw_writer(scenario.mesh, "carol")
    first, second = (create(scenario.top, own=(scenario.bob.author, at)) for at in (2, 3))
    stamp = scenario.first.header.hlc
    scenario.node.receive([scenario.root.grant(carol), scenario.bob.data(first, second)])
    late = scenario.bob.data(move(first.node, second.node), hlc=stamp + 9)
    early = carol.data(move(second.node, first.node), hlc=stamp + 5)
    for order in ([late, early], [early, late]):
        node = observer(scenario.mesh)
        node.receive([e for e in scenario.node.log() if e.header.kind != KIND_GENESIS])
        events = listen(node, [order[0]])
        assert [event.type for event in events] == ["node.moved"]
        events = listen(node, [order[1]])
        assert node.replica.store.parent(first.node) == scenario.top
        assert [(event.type, event.node) for event in events if not event.actor] == [
            ("node.updated", first.node)
        ]
        assert listen(node, []) == []


def test_startup_reads_both_clocks() -> None:
    scenario = Scenario()
    future = scenario.node.now.wall_ms + SKEW_MS_MAX + 5_000
    scenario.node.receive([scenario.bob.data(put(scenario.task, "f", 1), hlc=pack(future, 0))])
    scenario.node.now = Now(777, scenario.node.now.wall_ms + 1_000)
    scenario.node.reload()
    assert scenario.node.replica.wake_mono_ms == 777 + 4_000


@pytest.mark.parametrize("is_damaged", [False, True])
def test_all_entry_reads_use_the_verifier_given_at_startup(*, is_damaged: bool) -> None:
    """Even if the snapshot is unusable and the whole log is replayed."""
    scenario = Scenario()
    node, last = scenario.node, scenario.node.replica.table.last
    if is_damaged:
        labels = (snapshot.FOLD_VERSION, RULES_VERSION, (bytes(last + 1), bytes(last + 1)), ())
        node.store.commit([PutSnapshot(last, encode((*labels, 7, (), ())))])
    seen: list[Entry] = []

    def data(entry: Entry) -> Data | None:
        seen.append(entry)
        return data_of(entry)

    verifier = Verifier(data=data)
    replica = Replica.load(node.store, signer=node.signer, now=node.now, verifier=verifier)
    assert seen
    assert replica.entry_store.data_of is data
    assert replica.admission.verifier is verifier


# A home that recovers.


@pytest.mark.parametrize("label", ["", "Ann"])
def test_awaited_peers_are_named_and_nothing_is_stored_twice(label: str) -> None:
    harness = MemberHarness()
    node = harness.node
    node.receive([harness.root.grant(harness.root.author, label=label)])
    node.store.commit([PutMeta(META_RECOVER, WAIT_FOR_ALL)])
    node.reload()
    replica = node.replica
    assert replica.finish() == []
    key = harness.root.author.hex()[:8]
    name = f"{label} ({key})" if label else key
    assert f"waits for {name} to report" in replica.writer.blocked
    own = node.log()[1:]
    head = next(e for e in reversed(own) if e.header.author == harness.bob.author).signed_header
    assert replica.check_heads([None, head], harness.root.author) == ""
    persist, log = replica.finish()
    assert isinstance(persist, Persist) and persist.records
    assert not any(isinstance(record, PutEntry) for record in persist.records)
    assert isinstance(log, Log) and log.event == "node.recovered"
