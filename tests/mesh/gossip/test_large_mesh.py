"""Broadcast in a large mesh: entries start on the heartbeat tree, and announcements are paced."""

from __future__ import annotations

from mesh.core.limits import ALL_PAIRS_MAX
from mesh.gossip.limits import HAVE_DELAY_MS, HAVE_INTERVAL_MS
from mesh.gossip.messages import Graft, GraftItem, Prune
from mesh.swarm.relays import Relay
from tests.mesh.gossip.single_node import ME, A, B, Node, have, push, send_effect
from tests.mesh.gossip.world import chain, name


def relay(nodes: int = ALL_PAIRS_MAX + 1) -> Node:
    """Return a node that gets A's heartbeats on link 1, and relays them on 2 but not on 3."""
    node = Node(1, 2, 3)
    for author in (A, *(name(f"other {number}") for number in range(nodes - 2))):
        node.relays.on_first_arrival(1, author)
    node.relays.on_request(3, Relay(wanted=False, authors=(A, ME)))
    return node


def test_first_entry_follows_the_heartbeats_and_is_announced_promptly() -> None:
    node, (entry,) = relay(), chain(A, 1)
    assert node.receive_push(1, entry) == [push(2, entry, hops=1)]
    assert node.wait(HAVE_DELAY_MS) == [send_effect(3, have(A, 1, hops=1))]


def test_author_without_heartbeats_is_flooded() -> None:
    (entry,) = chain(B, 1)
    assert relay().receive_push(1, entry) == [push(link, entry, hops=1) for link in (2, 3)]


def test_own_entry_starts_on_every_link() -> None:
    (entry,) = chain(ME, 1)
    assert relay().write(entry) == [push(link, entry) for link in (1, 2, 3)]


def test_prune_and_graft_override_the_heartbeat_tree() -> None:
    node, (entry,) = relay(), chain(A, 1)
    node.receive(2, Prune((A,)))
    node.receive(3, Graft((GraftItem(A, 1, 0),)))
    assert node.receive_push(1, entry) == [push(3, entry, hops=1)]


def test_peer_that_asks_for_heartbeats_again_gets_entries_too() -> None:
    node, (first, second) = relay(), chain(A, 2)
    node.receive_push(1, first)
    node.relays.on_request(3, Relay(wanted=True, authors=(A,)))
    assert node.receive_push(1, second) == [push(link, second, hops=1) for link in (2, 3)]


def test_announcements_wait_for_the_next_round_unless_authority_changes() -> None:
    node, (first, second) = relay(), chain(A, 2)
    node.receive_push(1, first)
    node.wait_for_deadline()
    node.receive_push(1, second)
    assert node.machine.deadline == node.now_ms + HAVE_INTERVAL_MS
    node.receive_push(1, *chain(A, 1, lane=0))
    assert node.machine.deadline == node.now_ms + HAVE_DELAY_MS


def test_small_mesh_neither_follows_heartbeats_nor_waits() -> None:
    node, (first, second) = relay(ALL_PAIRS_MAX), chain(A, 2)
    node.receive(2, Prune((A,)))
    assert node.receive_push(1, first) == [push(3, first, hops=1)]
    node.wait_for_deadline()
    node.receive_push(1, second)
    assert node.machine.deadline == node.now_ms + HAVE_DELAY_MS
