"""Broadcast cost on whole networks, using the paper's metrics.

The limits are design requirements: at most 1.10 times the necessary payloads, where BP+RR (Enes
et al., ICDE 2019, with their mesh and load) sends 3.28, and 1.5 under churn. Counts are exact
for a seed, and only simulated time is measured.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import pytest

from capability.entry import Entry
from mesh.core.limits import REPAIR_INTERVAL_MS
from mesh.gossip.limits import GRAFT_MS, HAVE_DELAY_MS, HAVE_LINKS_MAX, IDLE_COMPARE_MS
from tests.mesh.gossip.network import (
    FULL15,
    MESH15,
    TREE15,
    Costs,
    Edge,
    Network,
    random_graph,
)

pytestmark = pytest.mark.full


#: Latencies are 5 to 19 ms, so this lets a message cross the longest path.
QUIET_MS = 400


def network(nodes: int, edges: Sequence[Edge], *, seed: int = 1) -> Network:
    created = Network(nodes, edges, seed=seed)
    created.run(QUIET_MS)
    return created


def rounds(net: Network, count: int, writers: Iterable[int], *, every_ms: int = 66) -> list[Entry]:
    """Let all *writers* write in random order, *count* times, and wait for delivery."""
    entries = []
    for _ in range(count):
        order = list(writers)
        net.random.shuffle(order)
        for node in order:
            entries += net.write(node)
            net.run(every_ms)
    net.run(QUIET_MS)
    return entries


def steady(net: Network, count: int, writers: Sequence[int]) -> tuple[Costs, list[Entry]]:
    """Return the costs of *count* rounds, measured after all broadcast trees have formed."""
    rounds(net, 2, writers)
    net.measure()
    net.sent.clear()
    entries = rounds(net, count, writers)
    return net.measure(), entries


def hops_between(edges: Sequence[Edge], nodes: int) -> int:
    """Return the graph's diameter."""
    near: list[set[int]] = [{node} for node in range(nodes)]
    for one, two in edges:
        near[one].add(two)
        near[two].add(one)
    reach, hops = near, 1
    while any(len(seen) < nodes for seen in reach):
        reach = [set().union(*(near[node] for node in seen)) for seen in reach]
        hops += 1
    return hops


def test_overlays_match_the_paper() -> None:
    assert (len(TREE15), len(MESH15), len(FULL15)) == (14, 30, 105)
    for edges in (TREE15, MESH15, random_graph(50, 6, 1)):
        assert len(set(edges)) == len(edges)
    degrees = [sum(node in edge for edge in MESH15) for node in range(15)]
    assert degrees == [4] * 15
    assert (hops_between(TREE15, 15), hops_between(MESH15, 15)) == (6, 3)


def test_on_a_tree_every_entry_is_sent_once_and_nothing_is_announced() -> None:
    net = network(15, TREE15)
    entries = rounds(net, 3, range(15))
    assert net.costs.payloads == net.costs.delivered == 14 * len(entries)
    assert {"Push", "Roots", "RootsReply"} >= set(net.sent)


def test_mesh_cost_with_all_nodes_writing() -> None:
    net = network(15, MESH15)
    costs, entries = steady(net, 4, range(15))
    assert net.count_missing(entries) == 0
    assert costs.delivered == 14 * len(entries)
    assert costs.ratio <= 1.10
    assert costs.last_hop <= 3 * hops_between(MESH15, 15)
    # At most twice over each link that is not on the tree, and a few bytes each.
    assert costs.haves <= 2 * (30 - 14) * len(entries)
    assert costs.have_bytes <= 12 * costs.haves
    # Anti-entropy had nothing to fetch.
    assert not {"Get", "Entries"} & set(net.sent)


@pytest.mark.full
def test_mesh_cost_from_the_first_entry() -> None:
    # Includes forming every author's tree, with 10 entries each.
    net = network(15, MESH15)
    entries = rounds(net, 10, range(15))
    assert net.count_missing(entries) == 0
    assert net.costs.ratio <= 1.10


def test_on_a_full_mesh_every_entry_takes_one_hop_and_is_sent_once() -> None:
    net = network(15, FULL15)
    costs, entries = steady(net, 1, range(15))
    assert costs.payloads == costs.delivered == 14 * len(entries)
    assert costs.last_hop == 1
    assert costs.haves <= 14 * HAVE_LINKS_MAX * len(entries)


@pytest.mark.full
def test_cost_with_fifty_nodes_and_ten_writers() -> None:
    edges = random_graph(50, 6, 1)
    net = network(50, edges)
    costs, entries = steady(net, 2, range(10))
    assert net.count_missing(entries) == 0
    assert costs.ratio <= 1.05
    assert costs.last_hop <= 3 * hops_between(edges, 50)


def test_cost_of_a_simultaneous_burst() -> None:
    # Fifteen trees form at once. The cost is at most that of a flood.
    net = network(15, MESH15)
    entries = [entry for node in range(15) for entry in net.write(node, 3)]
    net.run(2 * QUIET_MS)
    assert net.count_missing(entries) == 0
    assert net.costs.payloads <= len(entries) * (2 * 30 - 14)
    later = [entry for node in range(15) for entry in net.write(node, 3)]
    net.measure()
    net.run(2 * QUIET_MS)
    assert net.count_missing(later) == 0
    assert net.measure().ratio <= 1.10


@pytest.mark.parametrize("victims", [(5,), (0, 8), (3, 6, 12)])
def test_the_trees_heal_around_nodes_that_fail(victims: tuple[int, ...]) -> None:
    net = network(15, MESH15)
    rounds(net, 2, range(15))
    for victim in victims:
        net.fail(victim)
    alive = [node for node in range(15) if node not in victims]
    start_ms = net.now_ms
    entries = [entry for node in alive for entry in net.write(node)]
    net.run(REPAIR_INTERVAL_MS)
    assert net.count_missing(entries) == 0
    # Recovery by graft takes one announcement and one timeout, on at most two hops.
    last_ms = max(net.arrived_ms[node, entry.id] for node in alive for entry in entries)
    assert last_ms - start_ms <= 2 * (HAVE_DELAY_MS + GRAFT_MS)
    assert net.sent["Graft"] > 0
    costs, entries = steady(net, 2, alive)
    assert net.count_missing(entries) == 0
    assert costs.ratio <= 1.10


def test_a_node_that_returns_is_reached_again() -> None:
    net = network(15, MESH15)
    rounds(net, 2, range(15))
    net.fail(5)
    missed = rounds(net, 1, [0, 8, 13])
    net.restart(5)
    net.run(2 * REPAIR_INTERVAL_MS)
    assert net.count_missing(missed) == 0
    entries = rounds(net, 1, range(15))
    assert net.count_missing(entries) == 0
    costs, entries = steady(net, 2, range(15))
    assert (costs.ratio, net.count_missing(entries)) == (1, 0)


def test_healed_partition_forms_one_tree() -> None:
    net = network(15, MESH15)
    rounds(net, 2, range(15))
    across = [link for link, (one, two) in net.links.items() if (one < 8) != (two < 8)]
    edges = [net.links[link] for link in across]
    for link in across:
        net.disconnect(link)
    entries = rounds(net, 1, range(15))
    assert net.count_missing(entries) > 0
    for edge in edges:
        net.connect(*edge)
    net.run(2 * REPAIR_INTERVAL_MS)
    assert net.count_missing(entries) == 0
    costs, entries = steady(net, 2, range(15))
    assert net.count_missing(entries) == 0
    assert costs.ratio <= 1.10


@pytest.mark.full
def test_cost_under_churn() -> None:
    # One node in twenty fails in each second, and is back after two.
    net = network(15, MESH15)
    rounds(net, 2, range(15))
    net.measure()
    entries: list[Entry] = []
    back_ms: dict[int, int] = {}
    for turn in range(15 * 15):
        for node in [node for node, at in back_ms.items() if at <= net.now_ms]:
            del back_ms[node]
            net.restart(node)
        if turn % 20 == 0:
            victim = net.random.choice([node for node in range(15) if node not in net.down])
            net.fail(victim)
            back_ms[victim] = net.now_ms + 2_000
        writer = net.random.randrange(15)
        if writer not in net.down:
            entries += net.write(writer)
        net.run(66)
    for node in back_ms:
        net.restart(node)
    net.run(3 * REPAIR_INTERVAL_MS)
    assert net.count_missing(entries) == 0
    # This includes the payloads of anti-entropy.
    assert net.costs.ratio <= 1.5


def test_seed_determines_the_history() -> None:
    def history() -> tuple[Costs, dict[str, int], int]:
        net = network(15, MESH15, seed=7)
        rounds(net, 1, range(15))
        net.fail(3)
        rounds(net, 1, [0, 1, 2])
        return net.costs, dict(net.sent), net.now_ms

    assert history() == history()


def test_idle_network_sends_nothing() -> None:
    net = network(15, MESH15)
    rounds(net, 1, range(15))
    net.run(2 * REPAIR_INTERVAL_MS)
    assert [peer.broadcast.deadline for peer in net.peers] == [None] * 15
    net.sent.clear()
    net.run(2 * IDLE_COMPARE_MS)
    assert set(net.sent) == {"Roots", "RootsReply"}
