"""Lazy push: announcements, missing entries and grafts, clause by clause."""

from __future__ import annotations

from mesh.gossip.bisect import ForkFound
from mesh.gossip.limits import (
    GRAFT_MS,
    HAVE_DELAY_MS,
    HAVE_LINKS_MAX,
    OPTIMIZE_HOPS_MIN,
    REGRAFT_MS,
    UNANSWERED_MAX,
)
from mesh.gossip.messages import Graft, GraftItem, Have, HaveItem, Prune
from tests.mesh.gossip.single_node import (
    ME,
    A,
    B,
    Node,
    graft,
    have,
    node_with_first_entry,
    push,
    send_effect,
    sent_messages,
)
from tests.mesh.gossip.world import chain, name

# -- lazy push (algorithm 1, "lazyPush" and "dispatch")


def test_announcements_are_batched_with_the_last_sequence_number() -> None:
    node = Node(1, 2)
    mine, others = chain(ME, 3), chain(A, 2, lane=0)
    node.receive(1, Prune(tuple(sorted((A, ME)))))
    node.write(mine[0])
    start_ms = node.now_ms
    assert node.machine.deadline == start_ms + HAVE_DELAY_MS
    assert node.wait(HAVE_DELAY_MS - 1) == []
    node.write(*mine[1:])
    node.receive_push(2, *others, hops=3)
    assert node.machine.deadline == start_ms + HAVE_DELAY_MS
    held = (HaveItem(0, 1, 3, 0), HaveItem(1, 0, 2, 4))
    assert node.wait(1) == [send_effect(1, Have(0, (ME, A), held))]
    assert node.machine.deadline is None


def test_an_author_is_named_once_per_link() -> None:
    node, mine = Node(1), chain(ME, 3)
    node.receive(1, Prune((ME,)))
    node.write(mine[0])
    assert node.wait_for_deadline() == [send_effect(1, have(ME, 1))]
    node.write(mine[1])
    assert node.wait_for_deadline() == [send_effect(1, Have(0, (), (HaveItem(0, 1, 2, 0),)))]
    # A full send buffer may have dropped messages, so all aliases are reassigned.
    node.machine.blocked(1)
    node.machine.drained(1, node.now)
    node.write(mine[2])
    assert node.wait_for_deadline() == [send_effect(1, have(ME, 3))]


def test_peer_that_announced_first_gets_no_announcement() -> None:
    node, (entry,) = Node(1, 2), chain(A, 1)
    node.receive(2, Prune((A,)))
    node.receive_push(1, entry)
    assert node.receive(2, have(A, 1)) == []
    assert node.wait_for_deadline() == []
    assert node.machine.deadline is None


def test_announcement_fanout_is_limited_and_rotates() -> None:
    links = range(1, HAVE_LINKS_MAX + 4)
    node, entries = Node(*links), chain(ME, len(links))
    for link in links:
        node.receive(link, Prune((ME,)))
    announced_to = set()
    for entry in entries:
        node.write(entry)
        effects = sent_messages(node.wait_for_deadline())
        assert len(effects) == HAVE_LINKS_MAX
        announced_to |= {link for link, _ in effects}
    assert announced_to == set(links)


# -- missing entries (algorithm 2, "Receive IHAVE" and "Timer")


def test_announced_entry_that_arrives_in_time_is_not_requested() -> None:
    node, entries = node_with_first_entry(1, 2)
    assert node.receive(2, have(A, 2, hops=3)) == []
    assert node.machine.deadline == node.now_ms + GRAFT_MS
    node.receive_push(1, entries[1], hops=2)
    assert node.machine.deadline is None
    assert node.receive(2, Have(0, (), (HaveItem(0, 1, 2, 3),))) == []
    assert node.machine.deadline is None


def test_missing_entry_is_grafted_from_its_announcer() -> None:
    node, entries = node_with_first_entry(1, 2, 3)
    node.receive(2, have(A, 2, hops=3))
    assert node.wait(GRAFT_MS - 1) == []
    assert node.wait(1) == [graft(2, A, after=1)]
    # The announcer is eager now in both directions (algorithm 2, line 12).
    assert node.receive_push(2, entries[1], hops=3) == [
        push(1, entries[1], hops=4),
        push(3, entries[1], hops=4),
    ]
    assert node.machine.deadline is None
    assert node.receive_push(1, entries[1], hops=2) == [send_effect(1, Prune((A,)))]


def test_steady_stream_in_flight_is_not_requested() -> None:
    node, entries = Node(1, 2), chain(A, 60)
    node.receive_push(1, entries[0], hops=2)
    node.receive(2, have(A, 1))
    for at in range(1, 58):
        # The announcement is always one ahead of the push.
        assert node.receive(2, Have(0, (), (HaveItem(0, 1, at + 2, 1),))) == []
        assert node.wait(20) == []
        assert graft(2, A, at) not in node.receive_push(1, entries[at], hops=2)


def test_the_nearest_announcer_is_asked_first_and_the_others_in_turn() -> None:
    node, _ = node_with_first_entry(1, 2, 3, 4)
    for link, hops in ((2, 5), (3, 2), (4, 2)):
        node.receive(link, have(A, 2, hops=hops))
    assert node.wait(GRAFT_MS) == [graft(3, A, after=1)]
    assert node.wait(REGRAFT_MS - 1) == []
    assert node.wait(1) == [graft(4, A, after=1)]
    assert node.wait(REGRAFT_MS) == [graft(2, A, after=1)]
    # No announcer is left, so anti-entropy takes over.
    assert node.wait(REGRAFT_MS) == []
    assert node.machine.deadline is None


def test_unresponsive_peer_is_asked_last_until_it_pushes() -> None:
    node, entries = node_with_first_entry(1, 2, 3)
    node.receive(2, have(A, 2, hops=0))
    node.wait(GRAFT_MS)
    node.wait(REGRAFT_MS)
    for link, hops in ((2, 0), (3, 9)):
        node.receive(link, have(A, 3, hops=hops))
    assert node.wait(GRAFT_MS) == [graft(3, A, after=1)]
    node.receive_push(2, entries[1], entries[2], hops=0)
    for link, hops in ((2, 0), (3, 9)):
        node.receive(link, have(A, 4, hops=hops))
    assert node.wait(GRAFT_MS) == [graft(2, A, after=3)]


def test_announcer_is_asked_immediately_without_an_eager_peer() -> None:
    node, entries = node_with_first_entry(1, 2, 3)
    # An author whose entries were never pushed.
    node.receive(2, have(B, 4))
    assert node.machine.deadline == node.now_ms
    assert node.wait(0) == [graft(2, B, after=0)]
    # An author whose eager link has closed.
    node.machine.closed(1)
    node.receive(3, have(A, 2))
    assert node.wait(0) == [graft(3, A, after=1)]
    # An author that is announced by the link that used to push it.
    node.receive_push(3, entries[1])
    node.receive(3, Have(0, (), (HaveItem(0, 1, 3, 0),)))
    assert node.wait(0) == [graft(3, A, after=2)]


def test_announcements_of_a_closed_link_are_forgotten() -> None:
    node, _ = node_with_first_entry(1, 2, 3)
    node.receive(2, have(A, 2))
    node.receive(3, have(A, 2, hops=7))
    node.machine.closed(2)
    assert node.wait(GRAFT_MS) == [graft(3, A, after=1)]
    node.machine.closed(3)
    assert node.machine.deadline is None


def test_announcement_with_an_unknown_alias_or_on_a_fork_is_ignored() -> None:
    node, entries = node_with_first_entry(1, 2)
    assert node.receive(2, Have(0, (), (HaveItem(5, 1, 9, 0),))) == []
    other = chain(A, 1, after=entries[:1], mark=b"y")[-1]
    halves = sorted((entries[1].signed_header, other.signed_header), key=lambda half: half.id)
    node.replica.add_proof(ForkFound(*halves))
    node.receive(2, have(A, 5))
    assert node.machine.deadline is None


# -- graft (algorithm 2, "Receive GRAFT")


def test_a_graft_is_answered_from_the_log_and_makes_the_link_eager() -> None:
    node, entries = Node(1, 2), chain(A, 4)
    node.receive_push(1, *entries[:3], hops=1)
    node.receive(2, Prune((A,)))
    answer = node.receive(2, Graft((GraftItem(A, 1, 1),)))
    assert answer == [push(2, *entries[1:3], hops=2)]
    assert node.receive_push(1, entries[3], hops=1) == [push(2, entries[3], hops=2)]


def test_lost_entry_is_resent_on_graft() -> None:
    node, entries = Node(1), chain(ME, 2)
    node.write(*entries)
    assert node.receive(1, Graft((GraftItem(ME, 1, 0),))) == [push(1, *entries)]


def test_graft_for_a_missing_entry_gets_no_immediate_response() -> None:
    node, (entry,) = Node(1, 2), chain(B, 1)
    assert node.receive(1, Graft((GraftItem(B, 1, 0),))) == []
    assert node.receive_push(2, entry) == [push(1, entry, hops=1)]


def test_entries_over_the_graft_budget_are_announced() -> None:
    node, entries = Node(1), chain(ME, 5, size=100_000)
    node.receive(1, Prune((ME,)))
    node.write(*entries)
    node.wait_for_deadline()
    assert node.receive(1, Graft((GraftItem(ME, 1, 0),))) == [push(1, *entries[:2])]
    assert node.wait_for_deadline() == [send_effect(1, Have(0, (), (HaveItem(0, 1, 5, 0),)))]
    assert node.receive(1, Graft((GraftItem(ME, 1, 2),))) == [push(1, *entries[2:4])]


# -- optimisation (section 3.8)


def test_much_nearer_announcer_replaces_the_eager_peer() -> None:
    node, entries = node_with_first_entry(1, 2)
    node.receive(2, have(A, 2, hops=1))
    hops = 1 + OPTIMIZE_HOPS_MIN
    assert node.receive_push(1, entries[1], hops=hops) == [
        graft(2, A, after=2),
        send_effect(1, Prune((A,))),
    ]
    # Link 2 is now part of the tree, so its pushes are not duplicates.
    assert node.receive_push(2, entries[2], hops=1) == []


def test_slightly_nearer_announcer_does_not_replace_it() -> None:
    node, entries = node_with_first_entry(1, 2)
    node.receive(2, have(A, 2, hops=1))
    assert (
        node.receive_push(1, entries[1], hops=OPTIMIZE_HOPS_MIN)
        == [push(2, entries[1], hops=OPTIMIZE_HOPS_MIN + 1)][:0]
    )
    assert node.machine.deadline is None


def test_peer_with_unanswered_requests_cannot_attract_the_tree() -> None:
    node, entries = node_with_first_entry(1, 2)
    node.receive(2, have(A, 2, hops=0))
    node.wait(GRAFT_MS)
    assert node.wait(REGRAFT_MS) == []
    node.receive_push(1, entries[1], hops=9)
    node.receive(2, Have(0, (), (HaveItem(0, 1, 3, 0),)))
    assert node.receive_push(1, entries[2], hops=9) == []
    # Its own entry clears one unanswered request, so its announcements are used again.
    assert node.receive_push(2, *chain(name("peer 2"), 1)) != []
    node.receive(2, Have(0, (), (HaveItem(0, 1, 4, 0),)))
    assert graft(2, A, after=4) in node.receive_push(1, entries[3], hops=9)


def test_unanswered_requests_count_until_something_is_relayed() -> None:
    node = Node(1)
    for number in range(UNANSWERED_MAX):
        node.receive(1, have(name(number), 1, number=number))
        assert node.wait(GRAFT_MS) == [graft(1, name(number), after=0)]
        node.wait(REGRAFT_MS)
    node.receive(1, have(A, 1, number=UNANSWERED_MAX))
    assert node.machine.deadline is None
    node.receive_push(1, *chain(B, 1), hops=1)
    node.receive(1, Have(0, (), (HaveItem(UNANSWERED_MAX, 1, 1, 0),)))
    assert node.wait(0) == [graft(1, A, after=0)]


def test_grafted_peer_rejoins_the_tree() -> None:
    node, entries = node_with_first_entry(1, 2)
    assert node.receive_push(2, entries[0], hops=2) == [send_effect(2, Prune((A,)))]
    node.receive(2, have(A, 2, hops=2))
    assert node.wait(GRAFT_MS) == [graft(2, A, after=1)]
    node.receive_push(2, entries[1], hops=2)
    # Link 1 now delivers the duplicate, and link 2 is no longer pruned.
    assert node.receive_push(1, entries[1], hops=2) == [send_effect(1, Prune((A,)))]


def test_graft_resends_only_lost_entries() -> None:
    node, entries = Node(1, 2), chain(A, 3)
    node.receive_push(2, *entries, hops=0)
    assert node.receive(1, Graft((GraftItem(A, 1, 2),))) == [push(1, entries[2], hops=1)]
    assert node.machine.new_entries(entries[2:], 2, node.now, None, [(A, 1, 3)]) == []
    assert node.receive(1, Graft((GraftItem(A, 1, 1),))) == [push(1, *entries[1:], hops=1)]


def test_graft_budget_is_shared_by_all_its_logs() -> None:
    node = Node(1)
    lanes = [chain(ME, 3, lane=lane, size=100_000) for lane in (0, 1)]
    for entries in lanes:
        node.write(*entries)
    missed = tuple(GraftItem(ME, lane, 0) for lane in (0, 1))
    assert node.receive(1, Graft(missed)) == [push(1, *lanes[0][:2]), push(1, lanes[1][0])]
    held = (HaveItem(0, 0, 3, 0), HaveItem(0, 1, 3, 0))
    assert node.wait_for_deadline() == [send_effect(1, Have(0, (ME,), held))]


def test_an_announcer_with_a_full_buffer_is_asked_last() -> None:
    node, _ = node_with_first_entry(1, 2, 3)
    node.receive(2, have(A, 2, hops=0))
    node.receive(3, have(A, 2, hops=5))
    node.machine.blocked(2)
    assert node.wait(GRAFT_MS) == [graft(3, A, after=1)]
