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
from capability.notary import Notary, data_of
from crdt.codec import encode
from crdt.hlc import pack
from mesh.core.effects import Effect, Emit, Log, Persist
from mesh.core.events import Event
from mesh.core.inputs import IssueGrant, Now
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.records import PutEntry, PutMeta, PutProof, PutSnapshot
from mesh.replica.admission import Outcome
from mesh.replica.repair.recovery import META_RECOVER, WAIT_FOR_ALL
from mesh.replica.replica import RULES_VERSION, Replica
from mesh.replica.state import snapshot
from mesh.replica.state.entry_store import PLACES_MS
from tests.mesh.replica.checks import observer
from tests.mesh.replica.desk import Desk, entries_of
from tests.mesh.replica.hand import Hand, create, hand, move, put
from tests.mesh.replica.stage import Stage
from tests.mesh.replica.world import Node, seed


def lines(effects: list[Effect]) -> list[Log]:
    return [effect for effect in effects if isinstance(effect, Log)]


def listen(node: Node, entries: Sequence[Entry]) -> list[Event]:
    """What subscribers hear of *entries*, until nothing more is due."""
    replica = node.replica
    _, effects, _ = replica.receive([entry.encode() for entry in entries], node.now)
    replica.look_at_clocks(node.now)
    node.tick(PLACES_MS)
    effects += replica.wake(node.now)
    node.run(effects)
    return [event for each in effects if isinstance(each, Emit) for event in each.events]


# Received.


def test_rejections_and_forks_are_logged() -> None:
    stage = Stage()
    author = stage.bob.author.hex()
    twin = stage.bob.twin()
    stale = stage.bob.twin().data(put(stage.task, "f", 1), hlc=stage.first.header.hlc)
    batch = [stale, stage.bob.data(put(stage.task, "f", 1)), twin.data(put(stage.task, "f", 2))]
    _, effects, _ = stage.node.replica.receive([e.encode() for e in batch], stage.node.now)
    at = (("author", author), ("lane", LANE_DATA))
    reason = ("reason", "stamp not after the one before it")
    assert lines(effects) == [
        Log("warning", "entry.refused", (*at, ("seq", 2), reason)),
        Log("error", "log.forked", at),
    ]


def test_a_home_that_is_a_copy_is_logged_as_an_error() -> None:
    desk = Desk()
    mine = Hand(desk.bob.signer, desk.mesh, desk.bob.leaf)
    own = desk.node.log()[-1]
    mine.tips[LANE_DATA] = (own.header.seq, own.id, own.header.hlc)
    more = mine.data(put(desk.task, "f", 1)).encode()
    _, effects, _ = desk.node.replica.receive([more], desk.node.now)
    assert lines(effects) == [Log("error", "home.restored", ())]


def test_proof_is_stored_separately_only_if_the_log_lacks_a_half() -> None:
    """Whichever of two forked lanes comes first."""
    stage = Stage()
    carol, dave = hand(stage.mesh, "carol"), hand(stage.mesh, "dave")
    entries = [stage.root.grant(one) for one in (carol, dave)]
    halves = {}
    for one in (carol, dave):
        entries += [one.twin().data(put(stage.task, "f", at)) for at in range(2)]
        halves[one.author] = sorted(
            (one.twin().data(put(stage.task, "f", at)).signed_header for at in range(2, 4)),
            key=lambda half: half.id,
        )
    stage.node.receive(entries)
    replica = stage.node.replica
    settled = {(one.author, LANE_DATA) for one in (carol, dave)}
    assert set(replica.forked()) == settled
    assert replica._proofs(Outcome(settled=settled)) == []
    for one in (carol, dave):
        bare = Stage()
        bare.node.receive(entries[:2])
        other = dave if one is carol else carol
        bare.node.receive([e for e in entries[2:] if e.header.author == other.author])
        first, second = halves[one.author]
        _, effects, _ = bare.node.replica.receive_proof(first, second, bare.node.now)
        proof = PutProof(one.author, LANE_DATA, encode((first.value(), second.value())))
        assert effects[0] == Persist((proof,))
        assert bare.node.replica._proofs(Outcome(settled=settled)) == [proof]


def test_each_use_of_a_ticket_in_a_batch_is_pinned_under_its_own_grant() -> None:
    desk = Desk()
    now = desk.node.now
    desk.node.receive([desk.root.grant(desk.bob.author, perms=permissions.ALL)])
    doors, leaves = [], []
    for name, perms in (("one", permissions.MEMBER), ("two", permissions.ALL)):
        door = SeedSigner(seed(name))
        request = IssueGrant(1, door.public, JOIN, (desk.top,), perms, 8, NEVER_MS)
        effects, grant_id = desk.node.replica.issue_grant(request, now)
        desk.node.run(effects)
        leaves.append(entries_of(effects)[0].header.leaf)
        doors.append(Hand(door, desk.mesh, grant_id))
    assert len(set(leaves)) == 2
    uses = [
        door.grant(hand(desk.mesh, "guest"), entry={"hlc": pack(now.wall_ms, 9)}) for door in doors
    ]
    _, effects, _ = desk.node.replica.receive([use.encode() for use in uses], now)
    pins = [entry for entry in entries_of(effects) if entry.header.kind == KIND_PIN]
    named = {row.author: pin.header.leaf for pin in pins for row in decode_pin(pin.body).rows}
    assert named == {door.author: leaf for door, leaf in zip(doors, leaves, strict=True)}


# Events, and what a start takes over.


def test_event_numbering_continues_after_a_restart() -> None:
    stage = Stage()
    cursors: list[int] = []
    for at in range(3):
        stage.node.reload()
        entry = stage.bob.data(put(stage.task, "f", at), put(stage.top, "g", at))
        _, effects, _ = stage.node.replica.receive([entry.encode()], stage.node.now)
        stage.node.run(effects)
        told = [event for e in effects if isinstance(e, Emit) for event in e.events]
        cursors += [event.cursor for event in told]
    assert cursors == list(range(cursors[0], cursors[0] + 6))
    assert cursors[-1] == stage.node.store.last_cursor()


def test_entry_waiting_for_its_grant_emits_events_once_valid() -> None:
    stage = Stage()
    grant = stage.root.grant(stage.bob)
    born = create(stage.top, own=(stage.bob.author, 2))
    task = stage.task
    early = stage.bob.data(born, put(task, "f", "early"), leaf=grant.id)
    told: list[tuple[str, bytes]] = []
    for entry in (
        early,
        grant,
        stage.bob.data(put(task, "f", "late")),
        stage.root.grant(stage.bob),
    ):
        _, effects, _ = stage.node.replica.receive([entry.encode()], stage.node.now)
        stage.node.run(effects)
        told += [
            (event.type, event.node) for e in effects if isinstance(e, Emit) for event in e.events
        ]
        if entry is early:
            assert told == []
    assert told == [("node.created", born.node), ("node.updated", task), ("node.updated", task)]


def test_entry_unparked_during_downtime_emits_events() -> None:
    stage = Stage()
    node = stage.node
    far = pack(node.now.wall_ms + SKEW_MS_MAX + 5_000, 0)
    entry = stage.bob.data(put(stage.task, "f", 1), hlc=far)
    assert listen(node, [entry]) == []
    for _ in range(2):
        node.tick(3_000)
        node.reload()
    assert node.replica.wake_mono_ms is not None
    assert node.replica.wake_mono_ms <= node.now.mono_ms
    assert [(event.type, event.hlc) for event in listen(node, [])] == [("node.updated", far)]
    node.reload()
    assert node.replica.wake_mono_ms is None
    assert listen(node, []) == []


def test_rollback_emits_events() -> None:
    """Else who follows by events would show for ever what a fork has undone."""
    stage = Stage()
    twin = stage.bob.twin()
    told: list[Event] = []

    def receive(*entries: Entry) -> None:
        _, effects, _ = stage.node.replica.receive([e.encode() for e in entries], stage.node.now)
        stage.node.run(effects)
        told.extend(event for e in effects if isinstance(e, Emit) for event in e.events)

    born = create(stage.top, own=(stage.bob.author, 2))
    receive(stage.bob.data(born, put(stage.task, "f", 1)))
    assert {event.actor for event in told} == {stage.bob.author}
    told.clear()
    receive(twin.data(put(stage.task, "f", 2)))
    assert not stage.node.replica.store.exists(born.node)
    taken_back = [(event.type, event.node, event.data) for event in told if not event.actor]
    assert taken_back == [("node.updated", node, ()) for node in sorted((born.node, stage.task))]
    assert told[-1].hlc >= twin.tips[LANE_DATA][2]


def test_displaced_move_emits_an_event() -> None:
    """Two put each of two Worknodes under the other: only the older move is done, on all nodes."""
    stage = Stage()
    carol = hand(stage.mesh, "carol")
    one, two = (create(stage.top, own=(stage.bob.author, at)) for at in (2, 3))
    stamp = stage.first.header.hlc
    stage.node.receive([stage.root.grant(carol), stage.bob.data(one, two)])
    late = stage.bob.data(move(one.node, two.node), hlc=stamp + 9)
    early = carol.data(move(two.node, one.node), hlc=stamp + 5)
    for order in ([late, early], [early, late]):
        node = observer(stage.mesh)
        node.receive([e for e in stage.node.log() if e.header.kind != KIND_GENESIS])
        told = listen(node, [order[0]])
        assert [event.type for event in told] == ["node.moved"]
        told = listen(node, [order[1]])
        assert node.replica.store.parent(one.node) == stage.top
        assert [(event.type, event.node) for event in told if not event.actor] == [
            ("node.updated", one.node)
        ]
        assert listen(node, []) == []


def test_startup_reads_both_clocks() -> None:
    stage = Stage()
    far = stage.node.now.wall_ms + SKEW_MS_MAX + 5_000
    stage.node.receive([stage.bob.data(put(stage.task, "f", 1), hlc=pack(far, 0))])
    stage.node.now = Now(777, stage.node.now.wall_ms + 1_000)
    stage.node.reload()
    assert stage.node.replica.wake_mono_ms == 777 + 4_000


@pytest.mark.parametrize("is_damaged", [False, True])
def test_all_entry_reads_use_the_verifier_given_at_startup(*, is_damaged: bool) -> None:
    """Also if the snapshot is good for nothing and all begins anew."""
    stage = Stage()
    node, last = stage.node, stage.node.replica.table.last
    if is_damaged:
        labels = (snapshot.FOLD_VERSION, RULES_VERSION, (bytes(last + 1), bytes(last + 1)), ())
        node.store.commit([PutSnapshot(last, encode((*labels, 7, (), ())))])
    seen: list[Entry] = []

    def data(entry: Entry) -> Data | None:
        seen.append(entry)
        return data_of(entry)

    notary = Notary(data=data)
    replica = Replica.load(node.store, signer=node.signer, now=node.now, notary=notary)
    assert seen
    assert replica.held.data_of is data
    assert replica.admission.notary is notary


# A home that recovers.


@pytest.mark.parametrize("label", ["", "Ann"])
def test_awaited_peers_are_named_and_nothing_is_stored_twice(label: str) -> None:
    desk = Desk()
    node = desk.node
    node.receive([desk.root.grant(desk.root.author, label=label)])
    node.store.commit([PutMeta(META_RECOVER, WAIT_FOR_ALL)])
    node.reload()
    replica = node.replica
    assert replica.finish() == []
    key = desk.root.author.hex()[:8]
    name = f"{label} ({key})" if label else key
    assert f"waits for {name} to report" in replica.writer.blocked
    own = node.log()[1:]
    head = next(e for e in reversed(own) if e.header.author == desk.bob.author).signed_header
    assert replica.check_heads([None, head], desk.root.author) == ""
    persist, log = replica.finish()
    assert isinstance(persist, Persist) and persist.records
    assert not any(isinstance(record, PutEntry) for record in persist.records)
    assert isinstance(log, Log) and log.event == "node.recovered"
