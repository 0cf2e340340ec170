"""Backpressure: a link with a full send buffer loses nothing and resumes once drained."""

from __future__ import annotations

import pytest

from capability.frontier import FrontierRow
from mesh.core.inputs import Now
from mesh.core.limits import OUTBOX_BYTES_MAX, REPAIR_INTERVAL_MS
from mesh.gossip.exchange import CommonRoots
from mesh.gossip.limits import COMMON_ROOTS_MAX, PROOFS_KNOWN_MAX, ROWS_LISTED_MAX
from mesh.gossip.messages import Entries, Get, Message, NeedFull, Range, Roots, RootsReply, Rows
from mesh.gossip.reconcile import Reconcile, Reconciled
from mesh.gossip.session import Session
from tests.mesh.gossip.liar import AUTHOR, PEER, ROOT, lie, ready, sent
from tests.mesh.gossip.world import FakeReplica, World, chain, name

EMPTY = Reconciled([])
NOW = Now(1, 1)


def holder(count: int = 3) -> FakeReplica:
    """Return a replica with *count* entries of one author."""
    replica = FakeReplica()
    for entry in chain(AUTHOR, count):
        assert replica.take(entry) == "held"
    return replica


def full() -> tuple[Reconcile, int]:
    """Return a state machine that has started a comparison on link 1, which is now full."""
    machine, exchange = ready(holder())
    machine.blocked(1)
    return machine, exchange


def compare(machine: Reconcile, now: Now) -> list[Message]:
    """Return the messages sent when the next comparison is due."""
    assert machine.deadline is not None and machine.deadline <= now.mono_ms
    return sent(machine.tick(now))


@pytest.mark.parametrize(
    "message",
    [
        Roots(ROOT, ROOT, 7),
        Rows(1, b"", 0, True, ()),
        Rows(1, b"", 0, False, (lie(1),)),
        Get(9, (Range(AUTHOR, 1, 1, 3),), 1 << 20),
    ],
    ids=lambda message: type(message).__name__,
)
def test_no_response_is_sent_on_a_full_link(message: Message) -> None:
    machine, _ = full()
    assert machine.handle(1, message, NOW) == EMPTY


def test_request_is_answered_after_the_link_drains() -> None:
    machine, _ = full()
    machine.handle(1, Get(9, (Range(AUTHOR, 1, 1, 3),), 1 << 20), NOW)
    (answer,) = sent(machine.drained(1, NOW))
    assert isinstance(answer, Entries)
    assert answer.request == 9 and len(answer.entries) == 3
    assert sent(machine.drained(1, NOW)) == []


def test_missing_entries_are_requested_after_the_link_drains() -> None:
    machine, exchange = full()
    row = FrontierRow(lie(1).author, 1, 5, ROOT, b"")
    assert machine.handle(1, Rows(exchange, b"", 0, True, (row,)), NOW) == EMPTY
    (get,) = sent(machine.drained(1, NOW))
    assert isinstance(get, Get)
    assert get.ranges == (Range(row.author, 1, 1, 5),)


def test_comparison_is_deferred_on_a_full_link() -> None:
    machine, exchange = full()
    assert machine.handle(1, NeedFull(exchange), NOW) == EMPTY
    at = 20 * REPAIR_INTERVAL_MS
    assert compare(machine, Now(at, at)) == []
    machine.drained(1, Now(at, at))
    at += 20 * REPAIR_INTERVAL_MS
    (roots,) = compare(machine, Now(at, at))
    assert isinstance(roots, Roots)
    # The peer did not know the base, so all rows are sent.
    reply = RootsReply(ROOT, ROOT, roots.nonce, equal=False)
    (rows,) = sent(machine.handle(1, reply, Now(at, at)).effects)
    assert isinstance(rows, Rows)
    assert rows.base == b"" and [row.seq for row in rows.rows] == [3]


def test_reply_on_a_full_link_starts_no_exchange() -> None:
    machine, exchange = ready(holder())
    (roots,) = sent(machine.handle(1, Rows(exchange, b"", 0, True, ()), NOW).effects)
    assert isinstance(roots, Roots)
    machine.blocked(1)
    at = 2 * REPAIR_INTERVAL_MS
    reply = RootsReply(ROOT, ROOT, roots.nonce, equal=False)
    assert machine.handle(1, reply, Now(at, at)) == EMPTY
    machine.drained(1, Now(at, at))
    at += 20 * REPAIR_INTERVAL_MS
    assert [type(message) for message in compare(machine, Now(at, at))] == [Roots]


def test_rows_that_exceed_the_buffer_are_completed_by_the_peer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """With 30,000 members the list of log heads exceeds the send buffer."""
    monkeypatch.setattr("mesh.gossip.comparison.ROWS_LISTED_MAX", 2)
    chains = [chain(name(f"author {number}"), 2) for number in range(8)]
    # Each side lacks an entry of one of the last authors.
    one, two = (
        FakeReplica(*(entries[: 1 + (at != lacks)] for at, entries in enumerate(chains)))
        for lacks in (6, 7)
    )
    world = World(one=one, two=two)
    world.connect("one", "two")
    world.run_until(world.in_sync, for_ms=30_000)
    begun = [m for label, m, _ in world.sent if isinstance(m, Rows) and label == "one"]
    assert len(begun[0].rows) == 2 and begun[0].last
    # A row takes 77 bytes. The other half of the buffer is for other messages.
    assert 77 * ROWS_LISTED_MAX <= OUTBOX_BYTES_MAX // 2


def test_closed_link_is_sent_nothing() -> None:
    machine, _ = full()
    machine.link_closed(1, NOW)
    machine.blocked(1)
    assert machine.drained(1, NOW) == []
    assert machine.handle(1, Roots(ROOT, ROOT, 7), NOW) == EMPTY
    done = Entries(0, (), done=True)
    assert machine.entries_done(1, done, [(AUTHOR, 1, 1)], [((1, AUTHOR), 0)], NOW) == []


# ---- bounds of what is remembered


def test_oldest_common_root_is_evicted_at_the_limit() -> None:
    common = CommonRoots()
    peers = [name(f"peer {number}") for number in range(COMMON_ROOTS_MAX + 2)]
    for version, peer in enumerate(peers):
        common.remember(peer, (peer, ROOT), version)
        # A root that is confirmed repeatedly is not evicted.
        common.remember(PEER, (PEER, ROOT), version)
    assert common.of_peer(peers[0]) is None
    assert common.of_peer(peers[2]) is None
    known = [peer for peer in peers if common.of_peer(peer) is not None]
    assert known == peers[3:]
    assert len(known) + 1 == COMMON_ROOTS_MAX
    found = common.of_peer(PEER)
    assert found is not None and found[1] == len(peers) - 1
    assert common.version(found[0]) == found[1]


def test_oldest_known_proof_is_evicted_and_resent() -> None:
    session = Session(1, PEER, 0)
    for number in range(PROOFS_KNOWN_MAX + 3):
        session.mark_proof_known((1, number.to_bytes(32, "big")), b"p")
    assert len(session.proofs) == PROOFS_KNOWN_MAX
    assert next(iter(session.proofs)) == (1, (3).to_bytes(32, "big"))
