"""Announced but missing entries: one timer per author log, and limits on all state."""

from __future__ import annotations

from mesh.core.effects import Send
from mesh.core.limits import MESSAGE_BYTES_MAX
from mesh.engine.wire import decode_message, encode_message
from mesh.gossip.announcements import GraftRequest, MissingEntries
from mesh.gossip.limits import (
    ANNOUNCED_MAX,
    AWAITED_MAX,
    GRAFT_MS,
    GRAFTS_MAX,
    HAVE_AUTHORS_MAX,
    HAVES_MAX,
    REGRAFT_MS,
    TREES_MAX,
)
from mesh.gossip.messages import Have, HaveItem, Prune
from mesh.gossip.tree import Lane, Link, haves
from tests.mesh.gossip.single_node import A, Node
from tests.mesh.gossip.world import chain, name

LANE = (A, 1)


def lane(number: int) -> Lane:
    return number.to_bytes(32, "big"), 1


def ask(awaited: MissingEntries, now_ms: int, seq: int = 0) -> tuple[list[GraftRequest], list[int]]:
    return awaited.due(now_ms, lambda _: seq, lambda _: (False, 0))


def test_announced_logs_per_link_are_limited_and_freed_on_close() -> None:
    awaited = MissingEntries()
    for number in range(AWAITED_MAX + 5):
        awaited.announced(1, lane(number), 1, 0, 0, immediate=False)
    assert len(awaited) == AWAITED_MAX
    # The limit is per link, and a log that is already awaited takes no more room.
    awaited.announced(2, lane(AWAITED_MAX), 1, 0, 0, immediate=False)
    awaited.announced(1, lane(0), 9, 0, 0, immediate=False)
    assert len(awaited) == AWAITED_MAX + 1
    awaited.closed(1)
    assert len(awaited) == 1
    awaited.closed(2)
    assert awaited.deadline is None


def test_requests_are_batched_and_the_rest_follow_immediately() -> None:
    awaited = MissingEntries()
    for number in range(GRAFTS_MAX + 1):
        awaited.announced(1, lane(number), 1, 0, 0, immediate=False)
    asks, _ = ask(awaited, GRAFT_MS)
    assert [item.lane for item in asks] == [lane(number) for number in range(GRAFTS_MAX)]
    assert awaited.deadline == GRAFT_MS
    assert ask(awaited, GRAFT_MS) == ([GraftRequest(1, lane(GRAFTS_MAX), 0, 0)], [])
    assert awaited.deadline == GRAFT_MS + REGRAFT_MS


def test_later_announcement_does_not_defer_the_first() -> None:
    awaited = MissingEntries()
    awaited.announced(1, LANE, 1, 4, 0, immediate=False)
    awaited.announced(1, LANE, 2, 2, GRAFT_MS - 1, immediate=False)
    assert ask(awaited, GRAFT_MS) == ([GraftRequest(1, LANE, 0, 2)], [])


def test_entries_from_repair_satisfy_an_announcement() -> None:
    awaited = MissingEntries()
    awaited.announced(1, LANE, 3, 0, 0, immediate=False)
    awaited.announced(1, LANE, 5, 0, 100, immediate=False)
    # Entries up to 4 have arrived. The timer for the fifth runs from its announcement.
    assert ask(awaited, GRAFT_MS, seq=4) == ([], [])
    assert awaited.deadline == GRAFT_MS + 100
    assert ask(awaited, GRAFT_MS + 100, seq=5) == ([], [])
    assert awaited.deadline is None


def test_partial_response_triggers_a_request_for_the_rest() -> None:
    awaited = MissingEntries()
    awaited.announced(1, LANE, 9, 0, 0, immediate=True)
    assert ask(awaited, 0) == ([GraftRequest(1, LANE, 0, 0)], [])
    for seq in (1, 2, 3):
        assert awaited.arrived(LANE, seq) == ((0, 1) if seq == 9 else None)
    assert ask(awaited, GRAFT_MS, seq=3) == ([GraftRequest(1, LANE, 3, 0)], [])


def test_older_announcement_is_ignored() -> None:
    awaited = MissingEntries()
    awaited.announced(1, LANE, 5, 1, 0, immediate=False)
    awaited.announced(1, LANE, 2, 9, 1, immediate=False)
    assert ask(awaited, GRAFT_MS, seq=3) == ([GraftRequest(1, LANE, 3, 1)], [])


def test_next_announcer_is_asked_after_a_disconnect() -> None:
    awaited = MissingEntries()
    awaited.announced(1, LANE, 1, 0, 0, immediate=True)
    awaited.announced(2, LANE, 1, 0, 0, immediate=True)
    assert ask(awaited, 0) == ([GraftRequest(1, LANE, 0, 0)], [])
    awaited.closed(1)
    assert awaited.deadline == 0
    assert ask(awaited, 0) == ([GraftRequest(2, LANE, 0, 0)], [])


def test_empty_response_removes_the_announcer() -> None:
    awaited = MissingEntries()
    awaited.announced(1, LANE, 9, 0, 0, immediate=True)
    ask(awaited, 0)
    assert ask(awaited, REGRAFT_MS) == ([], [1])
    assert (len(awaited), awaited.deadline) == (0, None)
    assert awaited.arrived(LANE, 9) is None


def test_pending_announcements_and_their_messages_are_bounded() -> None:
    link = Link(ready=True)
    for number in range(ANNOUNCED_MAX + 1):
        link.announcements.add(lane(number), 1, 0)
    messages = [have for _, have in haves({1: link}, 0)]
    assert [len(have.held) for have in messages] == [HAVES_MAX] * (ANNOUNCED_MAX // HAVES_MAX)
    named: dict[int, bytes] = {}
    heard = []
    for have in messages:
        # Decode as the receiver does: aliases are reassigned once they run out.
        assert decode_message(encode_message(have), size_max=MESSAGE_BYTES_MAX) == have
        named |= dict(enumerate(have.authors, have.first))
        heard += [named[item.number] for item in have.held]
    assert max(named) < HAVE_AUTHORS_MAX
    assert sorted(heard) == [lane(number)[0] for number in range(1, ANNOUNCED_MAX + 1)]
    assert list(haves({1: link}, 0)) == []


def test_logs_of_one_author_share_an_alias() -> None:
    link = Link(ready=True)
    for where in ((A, 1), (A, 0)):
        link.announcements.add(where, 7, 1)
    (have,) = (have for _, have in haves({1: link}, 0))
    assert have == Have(0, (A,), (HaveItem(0, 0, 7, 1), HaveItem(0, 1, 7, 1)))


def test_author_table_is_bounded() -> None:
    node = Node(1, 2)
    for number in range(TREES_MAX + 1):
        node.machine.handle(1, Prune((lane(number)[0],)), node.now)
    # The first pruned author was evicted, so its entries are pushed again.
    (first,), (last,) = chain(lane(0)[0], 1), chain(lane(TREES_MAX)[0], 1)
    assert [type(effect) for effect in node.receive_push(2, first)] == [Send]
    assert node.receive_push(2, last) == []
    state = node.machine._links[1]
    for number in range(TREES_MAX + 1):
        state.prune(lane(number)[0])
    assert len(state.refused) == len(state.eager) == TREES_MAX


def test_unsent_request_penalizes_no_peer() -> None:
    node = Node(1, 2)
    for author in (name("x"), name("y")):
        node.receive(1, Have(0, (author,), (HaveItem(0, 1, 4, 0),)))
        node.wait(0)
        node.machine.blocked(1)
        node.wait(REGRAFT_MS)
        node.machine.drained(1, node.now)
    assert node.machine._links[1].unanswered == 0
