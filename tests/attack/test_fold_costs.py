"""The cost of applying a member's writes is roughly linear in their size, whatever their shape."""

from __future__ import annotations

from weakref import ref

import pytest

from capability.bodies import LIMIT_VOID_SUFFIX, Scope
from capability.data_body import Data
from capability.entry import LANE_DATA, Entry, Header
from capability.ids import CLASS_SHARED, worknode_id
from capability.ledger import Ledger
from capability.ops import Op
from capability.verifier import data_of
from crdt.hlc import pack
from crdt.tree import MovableTree, Move
from mesh.replica.state.authorize import authorize_op as real_judge
from mesh.replica.state.fold import Fold
from mesh.worknode.state.store import Origin, Origins, Store
from tests.mesh.replica.checks import observer
from tests.mesh.replica.raw_writer import create, move, put, raw_writer, root_writer
from tests.mesh.replica.scenario import Scenario
from tests.mesh.replica.world import TODAY_MS, new_mesh
from tests.work import counted

pytestmark = pytest.mark.full


DEPTH = 4_000


def chain(parent: bytes, depth: int) -> list[Op]:
    creates: list[Op] = []
    for number in range(depth):
        creates.append(create(parent, shared=b"%d" % number))
        parent = creates[-1].node
    return creates


@pytest.mark.full
def test_deep_creation_chain_is_walked_once() -> None:
    scenario = Scenario()
    creates = chain(scenario.task, DEPTH)
    deep = [create(creates[-1].node, shared=b"x%d" % n) for n in range(1_000)]
    entries = [scenario.bob.data(*creates[at : at + 1_000]) for at in range(0, DEPTH, 1_000)]
    entries.append(scenario.bob.data(*deep))
    with counted() as profile:
        for entry in entries:
            scenario.node.receive([entry])
    assert scenario.node.replica.store.exists(deep[-1].node)
    # Measured: 1.6 million steps. Walking the chain for each created item would take 12 million.
    assert profile.calls < 4_000_000


def test_pending_operations_are_not_revalidated_on_each_creation(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    scenario = Scenario()
    creates = chain(scenario.task, 1_000)
    wait = scenario.bob.data(*(put(creates[-1].node, "f", n) for n in range(1_000)))
    scenario.node.receive([wait])
    validations = 0

    def judge(*args: object, **options: object) -> object:
        nonlocal validations
        validations += 1
        return real_judge(*args, **options)  # type: ignore[arg-type]

    monkeypatch.setattr("mesh.replica.state.fold.authorize_op", judge)
    for creation in reversed(creates):
        scenario.node.receive([scenario.bob.data(creation)])
    assert scenario.node.replica.store.exists(creates[-1].node)
    assert scenario.node.replica.entry_store.fold.undecided == 0
    assert validations < 10_000


def test_pending_operations_below_a_chain_do_not_rewalk_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Regression: 4,000 operations below a chain of 4,000 items took 2.2 s once it arrived."""
    scenario = Scenario()
    first, *rest = chain(scenario.task, 1_000)
    scenario.node.receive([scenario.bob.data(*rest)])
    leaves = [create(rest[-1].node, shared=b"end%d" % n) for n in range(500)]
    scenario.node.receive([scenario.bob.data(*(put(end.node, "f", 1) for end in leaves))])
    looked_up = 0
    real = Origins.get

    def get(self: Origins, node: bytes) -> Origin | None:
        nonlocal looked_up
        looked_up += 1
        return real(self, node)

    monkeypatch.setattr(Origins, "get", get)
    scenario.node.receive([scenario.bob.data(*leaves)])
    assert looked_up < 200 * len(leaves)
    scenario.node.receive([scenario.bob.data(first)])
    assert scenario.node.replica.entry_store.fold.undecided == 0


def test_pending_operations_under_many_grants_leave_no_stale_stops() -> None:
    """Regression: every earlier set of stops was kept, so 1 MB of entries used 243 MB."""
    scenario, grants = Scenario(), 20
    creates = chain(scenario.task, 40)
    scenario.node.receive([scenario.bob.data(*creates[1:])])
    behind: list[Op] = []
    for number in range(grants):
        keys = [b"%d %d" % (number, at) for at in range(64)]
        ids = [worknode_id(scenario.top, CLASS_SHARED, key) for key in keys]
        pairs = sorted(zip(ids, keys, strict=True))
        scopes = tuple(Scope(0, ((CLASS_SHARED, key),), scope) for scope, key in pairs)
        grant = scenario.bob.grant(scenario.bob.author, scopes=scopes)
        deep = create(creates[-1].node, shared=b"deep %d" % number)
        scenario.node.receive(
            [grant, scenario.bob.data(put(deep.node, "f", 1), *behind, leaf=grant.id)]
        )
        behind = [deep]
    fold = scenario.node.replica.entry_store.fold
    assert max(map(len, fold.origins._ends)) <= 64
    assert len(fold.origins._ends) <= grants + 1
    assert fold._stops is not None and len(fold._stops.nodes) > 64 * (grants - 1)


def test_lane_no_longer_required_is_decoded_entry_by_entry() -> None:
    """Regression: decoding the whole log at once took 17 times its size, 108 MB for 6 MB."""
    scenario, held_max, decoded = Scenario(), 0, list[ref[Data]]()
    carol, twin = raw_writer(scenario.mesh, "carol"), scenario.bob.twin()
    scenario.node.receive([scenario.bob.grant(carol)])
    node = create(scenario.task, shared=b"lost")
    scenario.node.receive(
        [carol.data(node), *(carol.data(put(node.node, "f", n)) for n in range(50))]
    )
    entry_store = scenario.node.replica.entry_store

    def read(entry: Entry) -> Data | None:
        nonlocal held_max
        data = data_of(entry)
        if data is not None:
            decoded.append(ref(data))
        held_max = max(held_max, sum(reference() is not None for reference in decoded))
        return data

    entry_store.data_of = read
    # Carol's grant is on a forked branch of Bob's log, so it is not known that he issued it.
    scenario.node.receive([twin.grant(bytes([1]) * 32)])
    assert len(decoded) > 50
    assert held_max <= 3
    assert node.node not in scenario.node.replica.store.origins


def test_creating_parents_of_existing_children_walks_a_chain_once_per_batch() -> None:
    """Regression: 4,000 such parents below a chain of 4,000 items took 1.9 s."""

    class Counting(dict[bytes, bytes]):
        looked_up = 0

        def get(self, key: bytes, default: object = None) -> object:  # type: ignore[override]
            self.looked_up += 1
            return super().get(key, default)

    def name(prefix: str, number: int) -> bytes:
        return f"{prefix} {number}".encode()

    tree, creates = MovableTree(), Counting()
    tree._births = creates
    tree.births((name("chain", n), name("chain", n + 1)) for n in range(1_000))
    leaves = [(name("end", n), name("chain", 0)) for n in range(500)]
    tree.births((name("leaf", n), end) for n, (end, _) in enumerate(leaves))
    for change in (tree.births, lambda edges: tree.forget(child for child, _ in edges)):
        creates.looked_up = 0
        change(leaves)
        assert creates.looked_up < 2_000 + 10 * len(leaves)


def test_backdated_moves_replay_the_log_once_per_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = Scenario()
    nodes = [create(scenario.task, shared=b"%d" % n) for n in range(40)]
    scenario.node.receive([scenario.bob.data(*nodes)])
    moved = [
        scenario.bob.data(move(nodes[n % 39 + 1].node, scenario.top), hlc=pack(TODAY_MS + 1_000, n))
        for n in range(100)
    ]
    scenario.node.receive(moved)
    redone = 0
    real = MovableTree._redo

    def redo(self: MovableTree, moves: list[Move], before: dict[bytes, Move | None]) -> None:
        nonlocal redone
        redone += len(moves)
        real(self, moves, before)

    mal = raw_writer(scenario.mesh, "mal")
    scenario.node.receive([scenario.root.grant(mal)])
    monkeypatch.setattr(MovableTree, "_redo", redo)
    backdated = [mal.data(move(nodes[0].node, nodes[n % 39 + 1].node)) for n in range(100)]
    scenario.node.receive(backdated)
    before = scenario.node.replica.state_hash()
    assert redone < 1_000
    scenario.node.reload()
    assert scenario.node.replica.state_hash() == before


@pytest.mark.parametrize("others", [200, 20_000])
def test_repeatedly_invalidated_creations_add_no_cost_to_others(others: int) -> None:
    """
    Pinning alternate branches of one's own fork repeatedly adds and removes an item's origin.

    Regression: each change rebuilt the tree, in 50 ms with 10,000 items and 0.9 s with 100,000.
    """
    parent = bytes(16)
    store = Store(parent, lambda at: (b"", at, b""), lambda at: at.to_bytes(8, "big"))
    known = Origin(parent, 0, b"")
    for number in range(1, others):
        store.add_origin(number.to_bytes(16, "big"), known)
    own_item, below = b"m" * 16, b"n" * 16
    store.add_origin(below, Origin(own_item, 0, b""))
    store.move([(Move((1,), (1).to_bytes(16, "big"), own_item, b""), 0, 1)])
    with counted() as profile:
        for _ in range(200):
            store.add_origin(own_item, known)
            assert store.tree.parent(own_item) == parent
            assert store.forget_origins({own_item}) == {own_item, below, (1).to_bytes(16, "big")}
            assert store.tree.parent(own_item) is None
    # 400 steps per round, plus one tree build. Rebuilding it in each round would take 12 million.
    assert profile.calls < 400_000


def test_moving_a_lane_end_revalidates_only_the_affected_range(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """
    One key of a member invalidates grants to its other key, whose log then ends ever earlier.

    Regression: each 300-byte fork revalidated the whole log, in 0.08 s with 4,000 entries.
    """
    length, forks, dead_max = 600, 20, 5
    mesh = new_mesh(limits=((LIMIT_VOID_SUFFIX, dead_max),))
    root, issuer, sub = root_writer(mesh), raw_writer(mesh, "door"), raw_writer(mesh, "sub")
    entries, twins = [root.grant(issuer), root.grant(sub)], []
    for _ in range(forks):
        twins.append(issuer.twin())
        entries.append(issuer.grant(sub.author))
    grants = [grant.id for grant in entries[2:]]
    for number in range(length):
        cited = number % (length // forks) == 0
        leaf = grants[number * forks // length] if cited else sub.leaf
        entries.append(sub.data(put(number.to_bytes(16, "big"), "f", 1), leaf=leaf))
    node = observer(mesh)
    node.receive(entries)
    validations = 0
    real = Ledger.validate

    def judge(self: Ledger, header: Header, entry_id: bytes) -> object:
        nonlocal validations
        validations += 1
        return real(self, header, entry_id)

    monkeypatch.setattr(Ledger, "validate", judge)
    rivals = [twin.grant(bytes([1]) * 32) for twin in reversed(twins)]
    node.receive(rivals)
    ledger = node.replica.entry_store.ledger
    assert ledger.end(sub.author, LANE_DATA) == (dead_max - 1) * length // forks + 1
    assert validations < length + forks * (forks + 10)
    before = node.replica.state_hash()
    node.reload()
    assert node.replica.state_hash() == before


def test_forks_in_one_message_rebuild_a_busy_worknode_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Regression: each fork rebuilt it: with 4,000 entries, 0.11 s per fork, 20 s per message."""
    scenario, busy, forks = Scenario(), 300, 50
    mal, twins = raw_writer(scenario.mesh, "mal"), []
    scenario.node.receive([scenario.root.grant(mal)])
    scenario.node.receive([scenario.bob.data(put(scenario.task, "f", n)) for n in range(busy)])
    for number in range(forks):
        twins.append(mal.twin())
        scenario.node.receive([mal.data(put(scenario.task, "g", number))])
    folded = 0
    real = Fold.fold

    def fold(self: Fold, *args: object, **options: object) -> None:
        nonlocal folded
        folded += 1
        real(self, *args, **options)  # type: ignore[arg-type]

    monkeypatch.setattr(Fold, "fold", fold)
    scenario.node.receive([twin.data(put(scenario.task, "g", -1)) for twin in reversed(twins)])
    assert folded < busy + 4 * forks
    before = scenario.node.replica.state_hash()
    scenario.node.reload()
    assert scenario.node.replica.state_hash() == before
