"""The ledger against its definitions, at every step of every delivery order."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable
from random import Random

import pytest
from attrs import define, field
from hypothesis import settings

from capability.entry import Entry
from capability.frontier import Frontier, row_of
from capability.lane import Placement
from capability.ledger import Change, Ledger
from capability.verdict import Reason, Verdict
from tests.capability.histories import History, Proof, history
from tests.capability.oracle import Result, evaluate
from tests.tiers import tiered

pytestmark = pytest.mark.full


#: Histories are the most expensive examples, so they follow the Hypothesis profile.
FEW = settings().max_examples < 100
SEEDS = range(24 if FEW else 120)
ORDERS = 3
MOMENTS = 3
#: Histories with new random seeds on each run.
FRESH = 12

#: Only stored entries are validated, all meshes have m = 1, and no cut uses base pins. What a
#: runner may write depends on the tree, so only a replica checks it.
NOT_IN_HISTORIES = [Reason.NOT_HELD, Reason.NEEDS_QUORUM, Reason.BASE_PINS, Reason.CAVEAT_RUNS]


@define
class Replica:
    """A ledger, and a cache of results that is updated only as its `Change`s report."""

    ledger: Ledger
    held: dict[bytes, Entry] = field(factory=dict)
    # Stored or waiting proofs. The oracle also gives waiting ones no effect.
    proofs: list[Proof] = field(factory=list)
    believed: dict[bytes, tuple[Verdict, Reason]] = field(factory=dict)
    frontier: Frontier = field(factory=Frontier)
    introduced: set[bytes] = field(factory=set)
    #: Whether a waiting proof may have been evicted, so that it is new when resent.
    drops: bool = False

    def offer(self, entry: Entry) -> bool:
        place = self.ledger.place(entry.header, entry.id)
        if place not in (Placement.NEXT, Placement.BRANCH):
            assert (place is Placement.HELD) == (entry.id in self.held)
            return False
        self.held[entry.id] = entry
        change = self.ledger.add(entry)
        self.believed[entry.id] = self.ledger.validate(entry.header, entry.id)
        self.learn(change, (entry.header.author, entry.header.lane))
        return True

    def offer_proof(self, proof: Proof) -> bool:
        lane = (proof[0].header.author, proof[0].header.lane)
        known = proof in self.proofs
        if not known and self.ledger.introduced(lane[0]):
            self.proofs.append(proof)
        change = self.ledger.add_proof(*proof)
        if change is not None:
            assert self.drops or not (known and change), "a stored or pending entry changes nothing"
            self.learn(change, lane)
        return change is not None and (not known or bool(change))

    def learn(self, change: Change, lane: tuple[bytes, int]) -> None:
        assert list(change.leaves) == sorted(set(change.leaves))
        assert not self.introduced & set(change.introduced)
        assert self.introduced >= set(change.dropped)
        self.introduced.update(change.introduced)
        self.introduced.difference_update(change.dropped)
        for entry in self.held.values():
            key = (entry.header.author, entry.header.lane)
            held = self.ledger.lane(*key)
            assert held is not None
            forked = key in change.lanes and entry.header.seq >= (held.fork_seq or 1)
            if key in change.ended:
                low, high = change.between[change.ended.index(key)]
                forked |= low < entry.header.seq <= high
            if forked or entry.header.leaf in change.leaves or entry.id in change.leaves:
                self.believed[entry.id] = self.ledger.validate(entry.header, entry.id)
        moved = {
            (author, lane) for author in (*change.introduced, *change.dropped) for lane in (0, 1)
        }
        for key in {lane, *change.lanes, *change.ended, *moved}:
            self.frontier.update(row_of(self.ledger, *key))

    def agrees(self, expected: Result) -> None:
        """Assert that this replica's results equal the oracle's for the same entries."""
        assert expected.required <= self.held.keys() <= expected.held
        judged = {e.id: self.ledger.validate(e.header, e.id) for e in self.held.values()}
        verdicts = {key: expected.verdicts[key] for key in judged}
        assert {key: verdict for key, (verdict, _) in judged.items()} == verdicts
        assert {k: v for k, (v, _) in self.believed.items()} == verdicts
        assert self.introduced == expected.introduced
        rows = {
            (row.author, row.lane): (row.seq, row.head, row.proof)
            for lane in (0, 1)
            for row in self.frontier.rows(lane)
        }
        assert rows == expected.rows


def told(story: History, random: Random) -> list[Entry | Proof]:
    """Return a history's entries and proofs in roughly causal order, with duplicates."""
    spread = random.choice([1, 20, 1000])
    items: list[tuple[float, int, Entry | Proof]] = []
    for index, entry in enumerate(story.entries):
        items.append((index + random.random() * spread, len(items), entry))
        if random.randrange(10) == 0:
            items.append((index + random.random() * 2 * spread, len(items), entry))
    for proof in story.proofs:
        items.append((random.random() * len(story.entries), len(items), proof))
    return [item for _, _, item in sorted(items, key=lambda item: item[:2])]


def deliver(story: History, random: Random, *, drops: bool = False) -> Replica:
    """Deliver a history to a new replica, comparing it with the oracle at random points."""
    replica = Replica(Ledger(story.mesh.id), drops=drops)
    waiting = told(story, random)
    moments = sorted(random.sample(range(len(waiting)), k=MOMENTS))
    if drops:
        # Skip the intermediate checks: an evicted proof is missing until it is resent.
        moments.clear()
        waiting.sort(key=lambda item: isinstance(item, Entry))
    offered = 0
    moved = True
    while moved:
        moved = False
        left = []
        for item in waiting:
            taken = replica.offer(item) if isinstance(item, Entry) else replica.offer_proof(item)
            moved |= taken
            if not taken:
                left.append(item)
            offered += 1
            if moments and offered >= moments[0]:
                moments.pop(0)
                replica.agrees(evaluate(story.mesh.id, replica.held.values(), replica.proofs))
        waiting = left
    return replica


@pytest.fixture(autouse=True)
def nothing_is_evicted(monkeypatch: pytest.MonkeyPatch) -> None:
    """Raise the limit on waiting fork proofs, because eviction depends on arrival order."""
    monkeypatch.setattr("capability.lane.PROOFS_WAITING_MAX", 1000)


def check_order_independence(seed: int, *, steps: int, is_calm: bool) -> None:
    """Assert that one history, delivered in several orders, always matches the oracle."""
    story = history(seed, steps=steps, is_calm=is_calm)
    expected = evaluate(story.mesh.id, story.entries, story.proofs)
    roots = set()
    for order in range(ORDERS):
        replica = deliver(story, Random(f"{seed} {order}"))
        # Which entries of unknown authors are stored depends on the order, but has no effect.
        own = evaluate(story.mesh.id, replica.held.values(), replica.proofs)
        replica.agrees(own)
        assert (own.required, own.introduced) == (expected.required, expected.introduced)
        assert (own.rows, own.counted) == (expected.rows, expected.counted)
        roots.add((replica.frontier.auth_root, replica.frontier.data_root))
    assert len(roots) == 1


@pytest.mark.parametrize("seed", tiered(SEEDS, quick=12, full=36))
def test_validation_depends_only_on_the_set_of_entries(seed: int) -> None:
    check_order_independence(seed, steps=60 + seed % 4 * 50, is_calm=seed % 5 == 0)


@pytest.mark.parametrize("number", range(FRESH))
def test_validation_of_a_random_history_depends_only_on_the_set_of_entries(
    number: int, record_property: Callable[[str, object], None]
) -> None:
    # tests/conftest.py sets the seed variable and prints the summary property.
    seed = int(os.environ["MESH_SIM_SEED"]) + number
    record_property("summary", f"history {seed}")
    check_order_independence(seed, steps=20 + number * 5, is_calm=number % 2 == 0)


def test_an_adoption_depends_only_on_required_grants() -> None:
    check_order_independence(100_292, steps=40, is_calm=True)


@pytest.mark.full
@pytest.mark.skipif(FEW, reason="few of them do not show everything")
def test_histories_cover_their_intended_cases() -> None:
    reasons: Counter[Reason] = Counter()
    forked = selected = ended = 0
    for seed in SEEDS:
        ledger = (replica := deliver(history(seed, steps=100), Random(seed))).ledger
        reasons.update(ledger.validate(e.header, e.id)[1] for e in replica.held.values())
        lanes = [lane for key in ledger.lanes() if (lane := ledger.lane(*key)) is not None]
        forked += sum(lane.fork_seq is not None for lane in lanes)
        selected += sum(ledger.pinned(*key) is not None for key in ledger.lanes())
        ended += sum(ledger.end(*key) is not None for key in ledger.lanes())
    for seed in range(len(SEEDS), 3 * len(SEEDS), 3):
        # Lanes end only in meshes with a low limit, which is every third of them.
        ledger = (replica := deliver(history(seed, steps=100), Random(seed))).ledger
        reasons.update(ledger.validate(e.header, e.id)[1] for e in replica.held.values())
        ended += sum(ledger.end(*key) is not None for key in ledger.lanes())
    assert reasons[Reason.COUNTS] > sum(reasons.values()) // 3
    assert reasons[Reason.REVOKED] > 500
    assert forked > 100
    assert selected > 50
    assert ended > 50
    assert [reason for reason in Reason if not reasons[reason]] == NOT_IN_HISTORIES


@pytest.mark.parametrize("seed", tiered(range(0, 3 * len(SEEDS), 9), quick=8, full=12))
def test_proofs_dropped_at_capacity_are_accepted_when_resent(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    # These meshes' logs end early, and a proof beyond a log's end waits forever.
    monkeypatch.setattr("capability.lane.PROOFS_WAITING_MAX", 1)
    story = history(seed, steps=120)
    expected = evaluate(story.mesh.id, story.entries, story.proofs)
    for order in range(ORDERS):
        replica = deliver(story, Random(f"{seed} {order}"), drops=True)
        own = evaluate(story.mesh.id, replica.held.values(), replica.proofs)
        replica.agrees(own)
        assert (own.required, own.rows) == (expected.required, expected.rows)
