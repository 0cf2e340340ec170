"""Backfill: a new member's requests to its bootstrap source, and response handling."""

from __future__ import annotations

import pytest

from mesh.core.chunks import ENTRIES, META_BEHIND, SNAPSHOT, TOUCHES, piece
from mesh.core.effects import Effect, Persist, Send
from mesh.core.inputs import Now
from mesh.core.ports import Peer
from mesh.core.records import PutLent, PutMeta, PutTouches
from mesh.replica.bootstrap.backfill import FIRST_MS, GONE_MS, REACH_MS, Following, behind
from mesh.replica.bootstrap.sender import FEATURE_STATES, BorrowPart, Lent
from mesh.replica.state.entry_store import META_FALSE
from tests.mesh.replica.stage import Stage

SOURCE, OTHER = (Peer(key * 32, FEATURE_STATES, ()) for key in (b"L", b"O"))
UNTIL = 500
NODE = b"n" * 16


def at(ms: int) -> Now:
    return Now(ms, ms)


def encoded(request: BorrowPart) -> bytes:
    return f"{request.after} {request.until}".encode()


def new_backfill(after: int = 0) -> Following:
    """Return the backfill of a member whose snapshot covers 500 entries, and that has *after*."""
    scenario = Stage()
    scenario.node.store.commit([behind(SOURCE.key, after)])
    scenario.node.replica.held.lent_n, scenario.node.replica.held.is_behind = UNTIL, True
    return Following.load(scenario.node.replica, scenario.node.store, encoded, lambda *_: [])


def request_after(after: int) -> Send:
    return Send(7, f"{after} {UNTIL}".encode())


def started_backfill(after: int = 0) -> Following:
    machine = new_backfill(after)
    assert machine.ready(7, SOURCE, at(0)) == machine.tick(at(FIRST_MS - 1)) == []
    assert machine.tick(at(FIRST_MS)) == [request_after(after)]
    return machine


def respond(machine: Following, data: bytes, *, done: bool = False) -> list[Effect]:
    return machine.handle(7, Lent(data, done), at(FIRST_MS))


def test_each_part_is_written_before_the_next_is_requested() -> None:
    machine = started_backfill()
    data = piece(ENTRIES, 1, 256, data=b"one") + piece(ENTRIES, 257, UNTIL, data=b"two")
    assert respond(machine, b"") == [request_after(0)]
    first = (PutLent(1, 256, b"one"), behind(SOURCE.key, 256))
    assert respond(machine, data[:-1]) == [Persist(first), request_after(0)]
    second = (PutLent(257, UNTIL, b"two"), behind(SOURCE.key, UNTIL))
    assert respond(machine, data[-1:]) == [Persist(second), request_after(0)]
    index = ((NODE, 3, b""),)
    touches = (PutTouches(index), behind(SOURCE.key, UNTIL))
    assert respond(machine, piece(TOUCHES, *index)) == [Persist(touches), request_after(0)]
    assert machine.replica.held.is_behind
    assert respond(machine, b"", done=True)[0] == Persist((PutMeta(META_BEHIND, b""),))
    assert not machine.replica.held.is_behind and machine.deadline is None


def test_backfill_resumes_with_the_same_source_only() -> None:
    machine = new_backfill(256)
    assert machine.ready(8, OTHER, at(0)) == []
    machine.ready(7, SOURCE, at(0))
    assert machine.tick(at(FIRST_MS)) == [request_after(256)]
    assert machine.handle(8, Lent(b"", done=True), at(FIRST_MS)) == []


def test_busy_source_is_asked_again() -> None:
    machine = started_backfill()
    assert respond(machine, b"", done=True) == []
    assert machine.tick(at(FIRST_MS + REACH_MS)) == [request_after(0)]


@pytest.mark.parametrize(
    "data",
    [
        piece(ENTRIES, 2, 256),
        piece(ENTRIES, 1, UNTIL + 1),
        piece(TOUCHES, (NODE, UNTIL + 1, b"")),
        piece(TOUCHES, 7),
        piece(ENTRIES, 1, b""),
        piece(SNAPSHOT, 1),
        b"\0\0\0\1\0\0\0\0\xc1",
    ],
)
def test_unrequested_data_is_treated_as_false(data: bytes) -> None:
    machine = started_backfill()
    (persist,) = respond(machine, data)
    assert isinstance(persist, Persist)
    (mark,) = persist.records
    assert isinstance(mark, PutMeta) and mark.key == META_FALSE and mark.value
    assert machine.deadline is None


def test_departed_source_is_awaited_until_another_peer_has_the_log() -> None:
    machine = new_backfill()
    assert machine.tick(at(0)) == machine.tick(at(2 * GONE_MS)) == []
    machine.ready(8, OTHER, at(2 * GONE_MS))
    assert machine.tick(at(3 * GONE_MS)) == []
    # A peer that is equally new has no log, and this may be the only remaining copy of the tree.
    asks = [Send(8, b"1 1")]
    assert machine.tick(at(4 * GONE_MS)) == asks
    assert machine.handle(8, Lent(b"", done=True), at(4 * GONE_MS)) == []
    assert machine.tick(at(5 * GONE_MS)) == asks
    (persist,) = machine.handle(8, Lent(b"", done=False), at(5 * GONE_MS))
    assert isinstance(persist, Persist)
    (mark,) = persist.records
    assert isinstance(mark, PutMeta) and mark.key == META_FALSE
