"""Seeded soak test: nodes converge after writes, lost pushes, forks and flapping links."""

from __future__ import annotations

import random

import pytest

from capability.entry import Entry
from mesh.core.effects import Send
from mesh.core.limits import REPAIR_INTERVAL_MS
from mesh.engine.wire import encode_message
from mesh.gossip.messages import Push
from tests.mesh.gossip.world import FakeReplica, World, chain, name
from tests.tiers import tiered

pytestmark = pytest.mark.full


PAIRS = (("a", "b"), ("b", "c"), ("a", "c"), ("c", "d"))


class Introducing(FakeReplica):
    """A replica that accepts an author only after it has the previous one in *order*."""

    def __init__(self, order: list[bytes], *lanes: list[Entry]) -> None:
        self.order = order
        self.waiting: list[Entry] = []
        super().__init__(*lanes)

    def take(self, entry: Entry) -> str:
        at = self.order.index(entry.header.author)
        if at and not self.row(self.order[at - 1], 0).seq:
            self.waiting.append(entry)
            return "waiting"
        outcome = super().take(entry)
        waiting, self.waiting = self.waiting, []
        for other in waiting:
            self.take(other)
        return outcome


@pytest.mark.parametrize("seed", range(4))
def test_authors_introduced_in_reverse_order_all_arrive(seed: int) -> None:
    # Worst case: every author is admitted by one that sorts after it.
    order = [name(9 - i) for i in range(9)]
    lanes = [chain(author, 4, lane=lane, size=20_000) for author in order for lane in (0, 1)]
    world = World(seed=seed, a=Introducing(order), b=Introducing(order, *lanes))
    world.connect("a", "b")
    world.deliver_all()
    assert world.in_sync()
    assert world.peers["a"].logs == []


class Disorder:
    """Applies random writes and faults to four nodes, each of which writes its own logs."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.world = World(seed=seed, **{label: FakeReplica() for label in "abcd"})
        self.links: dict[tuple[str, str], int] = {}

    def act(self) -> None:
        match self.random.choice("wwwwwwfllsst"):
            case "w":
                self.write(self.random.choice("abcd"))
            case "f":
                self.fork()
            case "l":
                self.flap(self.random.choice(PAIRS))
            case "s":
                for _ in range(self.random.randint(1, 30)):
                    self.world.step()
            case "t":
                if self.links:
                    self.world.tick()

    def write(self, label: str) -> None:
        replica = self.world.peers[label].replica
        lane = self.random.randint(0, 1)
        held = replica.lanes.get((name(label), lane))
        if held is not None and held.proof is not None:
            return
        before = held.entries if held is not None else []
        size = self.random.choice((10, 10, 10, 40_000))
        entry = chain(name(label), 1, lane=lane, size=size, after=before)[-1]
        replica.take(entry)
        push = encode_message(Push((entry.encode(),)))
        for pair, link in self.links.items():
            # A third of the pushes is lost, as with a full buffer.
            if label in pair and self.random.random() < 0.66:
                self.world.execute(label, [Send(link, push)])

    def fork(self) -> None:
        """Fork another author's log by writing a different entry at its local head."""
        label, other = self.random.sample("abcd", 2)
        if self.random.random() < 0.8:
            return
        replica = self.world.peers[label].replica
        held = replica.lanes.get((name(other), 1))
        if held is not None and held.entries and held.proof is None:
            replica.take(chain(name(other), 1, after=held.entries, mark=label.encode())[-1])

    def flap(self, pair: tuple[str, str]) -> None:
        link = self.links.pop(pair, None)
        if link is None:
            self.links[pair] = self.world.connect(*pair)
            if self.random.random() < 0.5:
                self.world.enable_push(self.links[pair])
        else:
            self.world.disconnect(link)


@pytest.mark.parametrize("seed", tiered(range(25), quick=5))
def test_nodes_converge_after_random_faults(seed: int) -> None:
    disorder = Disorder(seed)
    world = disorder.world
    for _ in range(300):
        disorder.act()
    for pair in PAIRS:
        if pair not in disorder.links:
            disorder.flap(pair)
    world.run_until(world.in_sync, for_ms=12 * REPAIR_INTERVAL_MS)
    start = len(world.sent)
    world.run(for_ms=10 * REPAIR_INTERVAL_MS)
    assert set(world.count(start)) == {"Roots", "RootsReply"}
    assert not any(line.busy for peer in world.peers.values() for line in peer.reconcile.status())


def test_repair_of_a_backlog_costs_little_more_than_the_backlog() -> None:
    lanes = [chain(name(i), 50, size=1_000) for i in range(30)]
    world = World(a=FakeReplica(), b=FakeReplica(*lanes))
    world.connect("a", "b")
    world.deliver_all()
    payload = sum(len(entry.encode()) for entries in lanes for entry in entries)
    assert payload > 1_000_000
    assert world.bytes_of("a") + world.bytes_of("b") <= payload * 1.02


def linked(pairs: str, *, seed: int, **replicas: FakeReplica) -> World:
    world = World(seed=seed, **replicas)
    for pair in pairs.split():
        world.enable_push(world.connect(pair[0], pair[1]))
    world.deliver_all()
    return world


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("pairs", ["ab bc cd", "ab ac ad bc bd cd", "ab ac ad"])
def test_a_write_reaches_everybody_without_time_passing(pairs: str, seed: int) -> None:
    world = linked(pairs, seed=seed, **{label: FakeReplica() for label in "abcd"})
    start = len(world.sent)
    for entry in chain(name("a"), 20):
        world.write("a", entry)
    world.deliver_all()
    assert world.equal()
    copies = sum(len(m.entries) for _, m, _ in world.sent[start:] if isinstance(m, Push))
    # Never back to where it came from, and at most once over each link in each direction.
    assert 20 * 3 <= copies <= 20 * (2 * len(pairs.split()) - 3)
    assert set(world.count(start)) <= {"Push", "Prune"}
