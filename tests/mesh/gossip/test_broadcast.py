"""Eager push: which peers receive entries and which are pruned, clause by clause."""

from __future__ import annotations

from mesh.gossip.bisect import ForkFound
from mesh.gossip.broadcast import LinkPush, batches
from mesh.gossip.limits import (
    DUPLICATE_PUSHES_MAX,
    ENTRIES_MAX,
    HAVE_DELAY_MS,
    HOPS_MAX,
    KNOWN_LANES_MAX,
)
from mesh.gossip.messages import Graft, GraftItem, Prune, Push
from tests.mesh.gossip.single_node import (
    ME,
    A,
    B,
    C,
    Node,
    have,
    node_with_first_entry,
    push,
    send_effect,
    sent_messages,
)
from tests.mesh.gossip.world import chain, name

# -- eager push


def test_own_entries_go_at_once_to_every_ready_link_in_one_message() -> None:
    node, (one, two) = Node(2, 1), chain(ME, 2)
    node.machine.opened(3)
    assert node.write(one, two) == [push(1, one, two), push(2, one, two)]
    assert node.machine.deadline is None


def test_pushed_entry_is_relayed_with_one_more_hop_and_not_echoed() -> None:
    node, (entry,) = Node(1, 2, 3), chain(A, 1)
    assert node.receive_push(2, entry, hops=4) == [push(1, entry, hops=5), push(3, entry, hops=5)]
    (other,) = chain(B, 1)
    assert node.receive_push(1, other, hops=HOPS_MAX)[0] == push(2, other, hops=HOPS_MAX)


def test_repaired_entries_are_relayed_without_changing_the_tree() -> None:
    node, (one, two) = Node(1, 2, 3), chain(A, 2)
    assert node.replica.take(one) == "held"
    new = node.machine.new_entries([one], 1, node.now, None, [(A, 1, 1)])
    assert new == [push(2, one, hops=1), push(3, one, hops=1)]
    # No link has pushed it yet, so link 2 is the first to do so and is kept.
    assert node.receive_push(2, one) == []
    assert node.receive_push(3, one) == [send_effect(3, Prune((A,)))]
    assert node.receive_push(2, two, hops=6) == [push(1, two, hops=7)]


def test_sender_of_a_missing_predecessor_learns_of_unblocked_entries() -> None:
    # They arrived earlier on other links, so the sender of the first may not have them.
    node, entries = Node(1, 2), chain(A, 3)
    assert [node.replica.take(entry) for entry in entries] == ["held"] * 3
    places = [(A, 1, 1)]
    new = node.machine.new_entries(entries, 1, node.now, 0, places)
    assert new == [push(2, *entries, hops=1)]
    assert node.wait(HAVE_DELAY_MS) == [send_effect(1, have(A, 3, hops=1))]


def test_entry_is_not_sent_to_its_author_or_a_peer_that_has_it() -> None:
    node, entries = Node(1, 2, 3), chain(A, 2)
    node.machine.peer_has(1, [(A, 1, 1)])
    node.machine.peer_has(2, [(A, 0, 9), (B, 1, 9)])
    node.machine.peer_has(9, [(A, 1, 1)])
    node.machine.ready(4, A)
    assert node.receive_push(3, *entries, hops=1) == [
        push(1, entries[1], hops=2),
        push(2, *entries, hops=2),
    ]


def test_an_older_row_does_not_undo_what_is_known() -> None:
    node, entries = Node(1), chain(ME, 2)
    node.machine.peer_has(1, [(ME, 1, 5)])
    node.machine.peer_has(1, [(ME, 1, 1)])
    assert node.write(*entries) == []


def test_messages_stay_below_the_size_limit() -> None:
    node = Node(1)
    counts = []
    for _, message in sent_messages(node.write(*chain(ME, 9, size=250_000))):
        assert isinstance(message, Push)
        counts.append(len(message.entries))
    assert counts == [3, 3, 3]
    assert [len(part) for part in batches([b""] * (ENTRIES_MAX + 1))] == [ENTRIES_MAX, 1]


# -- prune (algorithm 1, "Receive GOSSIP", else)


def test_sender_of_a_duplicate_is_pruned() -> None:
    node, (one, two) = Node(1, 2, 3), chain(A, 2)
    node.receive_push(1, one, hops=2)
    assert node.receive_push(2, one, hops=2) == [send_effect(2, Prune((A,)))]
    # From now on link 2 gets only announcements (algorithm 1: it becomes lazy here, too).
    assert node.receive_push(1, two, hops=2) == [push(3, two, hops=3)]
    assert node.wait_for_deadline() == [send_effect(2, have(A, 2, hops=3))]


def test_pruned_peer_switches_to_announcements() -> None:
    node, (one, two, three) = Node(1, 2), chain(ME, 3)
    node.write(one)
    assert node.receive(2, Prune((ME,))) == []
    assert node.write(two) == [push(1, two)]
    assert node.write(three) == [push(1, three)]
    assert node.wait_for_deadline() == [send_effect(2, have(ME, 3))]
    assert node.machine.deadline is None


def test_a_prune_is_for_the_authors_that_it_names() -> None:
    node = Node(1, 2, 3)
    first, second = chain(A, 2), chain(B, 1)
    node.receive_push(1, first[0])
    node.receive(3, Prune((A,)))
    assert node.receive_push(1, first[1]) == [push(2, first[1], hops=1)]
    assert node.receive_push(1, second[0]) == [
        push(2, second[0], hops=1),
        push(3, second[0], hops=1),
    ]


def test_partly_duplicate_message_causes_no_prune() -> None:
    node, (one, two), (other,) = Node(1, 2), chain(A, 2), chain(B, 1)
    node.receive_push(1, one, other, hops=1)
    assert node.receive_push(2, one, two, hops=1) == [push(1, two, hops=2)]
    assert node.receive_push(2, one, two, other, hops=1) == [send_effect(2, Prune((B,)))]


def test_of_two_links_one_is_kept_although_entries_cross_the_prune() -> None:
    node, (one, two, three) = Node(1, 2), chain(A, 3)
    node.receive_push(1, one, hops=1)
    assert node.receive_push(2, one, hops=1) == [send_effect(2, Prune((A,)))]
    # Link 2 sent this before it got the prune, and was faster. Link 1 must not be pruned too.
    node.receive_push(2, two, hops=1)
    assert node.receive_push(1, two, hops=1) == []
    assert node.receive_push(2, two, hops=1) == [send_effect(2, Prune((A,)))]
    assert node.receive_push(1, three, hops=1) == []


def test_the_authors_own_link_is_kept_and_the_relay_pruned() -> None:
    node, (one, two) = Node(1), chain(A, 2)
    node.machine.ready(2, A)
    node.receive_push(1, one, hops=1)
    assert node.receive_push(2, one) == [send_effect(1, Prune((A,)))]
    assert node.receive_push(2, two) == []
    assert node.receive_push(1, two, hops=1) == [send_effect(1, Prune((A,)))]


def test_buffered_or_forked_entry_is_not_a_duplicate() -> None:
    node = Node(1, 2)
    entries = chain(A, 3)
    node.receive_push(1, entries[0])
    assert node.machine.pushed(2, 0, [], [(A, 1, 3)]) == []
    node.receive_push(1, *entries[1:])
    left, right = chain(A, 1, after=entries, mark=b"l")[-1], chain(A, 1, after=entries)[-1]
    halves = sorted((left.signed_header, right.signed_header), key=lambda half: half.id)
    node.replica.add_proof(ForkFound(*halves))
    assert node.machine.pushed(2, 0, [], [(A, 1, 3)]) == []


def test_link_that_relays_nothing_new_is_pruned_for_all_authors() -> None:
    node = Node(1, 2)
    authors = [name(number) for number in range(DUPLICATE_PUSHES_MAX)]
    for author in authors[:-1]:
        (entry,) = chain(author, 1)
        node.receive_push(1, entry, hops=1)
        assert node.receive_push(2, entry, hops=1) == [send_effect(2, Prune((author,)))]
    (entry,) = chain(authors[-1], 1)
    node.receive_push(1, entry, hops=1)
    assert node.receive_push(2, entry, hops=1) == [send_effect(2, Prune((authors[-1],), rest=True))]


def test_only_relayed_entries_make_a_link_useful() -> None:
    for relayed, rest in ((name("peer 2"), True), (C, False)):
        node = Node(1, 2)
        for number in range(DUPLICATE_PUSHES_MAX):
            (entry,) = chain(name(number), 1)
            node.receive_push(1, entry, hops=1)
            if number == DUPLICATE_PUSHES_MAX - 1:
                node.receive_push(2, *chain(relayed, 1))
            last = node.receive_push(2, entry, hops=1)
        assert last == [send_effect(2, Prune((name(DUPLICATE_PUSHES_MAX - 1),), rest=rest))]


def test_wildcard_prune_spares_pushed_authors_and_own_entries() -> None:
    node = Node(1, 2)
    first, second, (mine,) = chain(A, 2), chain(B, 1), chain(ME, 1)
    node.receive_push(1, first[0])
    assert node.receive(2, Prune((), rest=True)) == []
    assert node.receive_push(1, first[1]) == [push(2, first[1], hops=1)]
    assert node.receive_push(1, second[0]) == []
    assert node.write(mine) == [push(1, mine), push(2, mine)]
    assert node.wait_for_deadline() == [send_effect(2, have(B, 1, hops=1))]


def test_wildcard_prune_survives_later_author_prunes() -> None:
    node, (entry,) = Node(1, 2), chain(B, 1)
    node.receive(2, Prune((), rest=True))
    node.receive(2, Prune((A,)))
    assert node.receive_push(1, entry) == []


def test_duplicates_from_their_author_do_not_mark_the_link_useless() -> None:
    node = Node(1)
    node.machine.ready(2, A)
    entries = chain(A, DUPLICATE_PUSHES_MAX)
    for entry in entries:
        node.receive_push(1, entry, hops=1)
        node.receive_push(2, entry)
    (other,) = chain(B, 1)
    node.receive_push(1, other, hops=1)
    assert node.receive_push(2, other, hops=1) == [send_effect(2, Prune((B,)))]


def test_no_prune_goes_into_a_full_buffer() -> None:
    node, (one,) = Node(1, 2), chain(A, 1)
    node.receive_push(1, one, hops=1)
    node.machine.blocked(2)
    assert node.receive_push(2, one, hops=1) == []


# -- links


def test_blocked_link_gets_announcements_after_draining() -> None:
    node, mine = Node(1, 2), chain(ME, 3)
    node.machine.blocked(1)
    assert node.write(mine[0]) == [push(2, mine[0])]
    assert node.receive(1, Graft((GraftItem(ME, 1, 0),))) == []
    assert node.wait(HAVE_DELAY_MS) == []
    assert node.machine.deadline is None
    node.machine.drained(1, node.now)
    assert node.wait_for_deadline() == [send_effect(1, have(ME, 1))]
    assert node.receive(1, Graft((GraftItem(ME, 1, 0),))) == [push(1, mine[0])]
    assert node.write(mine[1]) == [push(1, mine[1]), push(2, mine[1])]
    one = LinkPush(1, pushed=2, dropped=1, announced=1)
    assert node.machine.status() == (one, LinkPush(2, 2, 0))


def test_a_closed_link_is_forgotten() -> None:
    node, mine = Node(1), chain(ME, 2)
    for _ in range(2):
        node.machine.closed(1)
    node.machine.blocked(1)
    node.machine.drained(1, node.now)
    assert node.receive(1, Prune((ME,))) == []
    assert node.machine.pushed(1, 0, [], [(A, 1, 1)]) == []
    assert node.write(mine[0]) == []
    node.machine.ready(1, B)
    assert node.write(mine[1]) == [push(1, mine[1])]


def test_a_new_neighbour_is_eager() -> None:
    node, entries = node_with_first_entry(1)
    node.machine.opened(2)
    assert node.receive(2, Prune((A,))) == [], "sent before the link was ready"
    node.machine.ready(2, B)
    assert node.receive_push(1, entries[1], hops=2) == [push(2, entries[1], hops=3)]


def test_memory_of_a_link_is_bounded() -> None:
    node = Node(1, 2)
    shown = [(index.to_bytes(32, "big"), 1, 1) for index in range(KNOWN_LANES_MAX + 1)]
    node.machine.peer_has(1, shown)
    (first,), (last,) = (chain(place[0], 1) for place in (shown[0], shown[-1]))
    # The oldest log was evicted.
    assert node.receive_push(2, last) == []
    assert node.receive_push(2, first) == [push(1, first, hops=1)]
