"""The cost of applying a member's writes is roughly linear in their size, whatever their shape."""

from __future__ import annotations

from weakref import ref

import pytest

from capability.bodies import LIMIT_VOID_SUFFIX, Scope
from capability.data_body import Data
from capability.entry import LANE_DATA, Entry, Header
from capability.ids import CLASS_SHARED, worknode_id
from capability.ledger import Ledger
from capability.notary import data_of
from capability.ops import Op
from crdt.hlc import pack
from crdt.tree import MovableTree, Move
from mesh.replica.state.authorize import judge as real_judge
from mesh.replica.state.fold import Fold
from mesh.worknode.store import Birth, Births, Store
from tests.mesh.replica.checks import observer
from tests.mesh.replica.hand import create, hand, move, put, root_hand
from tests.mesh.replica.stage import Stage
from tests.mesh.replica.world import TODAY_MS, new_mesh
from tests.work import counted

DEPTH = 4_000


def chain(top: bytes, depth: int) -> list[Op]:
    births: list[Op] = []
    for number in range(depth):
        births.append(create(top, shared=b"%d" % number))
        top = births[-1].node
    return births


def test_deep_creation_chain_is_walked_once() -> None:
    stage = Stage()
    births = chain(stage.task, DEPTH)
    deep = [create(births[-1].node, shared=b"x%d" % n) for n in range(1_000)]
    entries = [stage.bob.data(*births[at : at + 1_000]) for at in range(0, DEPTH, 1_000)]
    entries.append(stage.bob.data(*deep))
    with counted() as work:
        for entry in entries:
            stage.node.receive([entry])
    assert stage.node.replica.store.exists(deep[-1].node)
    # 1.6 million. To walk the chain for each of its births would take 12 million steps.
    assert work.calls < 4_000_000


def test_pending_operations_are_not_revalidated_on_each_creation(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    stage = Stage()
    births = chain(stage.task, 1_000)
    wait = stage.bob.data(*(put(births[-1].node, "f", n) for n in range(1_000)))
    stage.node.receive([wait])
    judged = 0

    def judge(*args: object, **named: object) -> object:
        nonlocal judged
        judged += 1
        return real_judge(*args, **named)  # type: ignore[arg-type]

    monkeypatch.setattr("mesh.replica.state.fold.judge", judge)
    for birth in reversed(births):
        stage.node.receive([stage.bob.data(birth)])
    assert stage.node.replica.store.exists(births[-1].node)
    assert stage.node.replica.held.fold.undecided == 0
    assert judged < 10_000


def test_pending_operations_below_a_chain_do_not_rewalk_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Else 4,000 operations below a chain of 4,000 births took 2.2 s when their births came."""
    stage = Stage()
    first, *rest = chain(stage.task, 1_000)
    stage.node.receive([stage.bob.data(*rest)])
    ends = [create(rest[-1].node, shared=b"end%d" % n) for n in range(500)]
    stage.node.receive([stage.bob.data(*(put(end.node, "f", 1) for end in ends))])
    looked_up = 0
    real = Births.get

    def get(self: Births, node: bytes) -> Birth | None:
        nonlocal looked_up
        looked_up += 1
        return real(self, node)

    monkeypatch.setattr(Births, "get", get)
    stage.node.receive([stage.bob.data(*ends)])
    assert looked_up < 200 * len(ends)
    stage.node.receive([stage.bob.data(first)])
    assert stage.node.replica.held.fold.undecided == 0


def test_pending_operations_under_many_grants_leave_no_stale_stops() -> None:
    """Before, each set of stops that there ever was stayed: 1 MB of entries took 243 MB."""
    stage, grants = Stage(), 20
    births = chain(stage.task, 40)
    stage.node.receive([stage.bob.data(*births[1:])])
    behind: list[Op] = []
    for number in range(grants):
        keys = [b"%d %d" % (number, at) for at in range(64)]
        ids = [worknode_id(stage.top, CLASS_SHARED, key) for key in keys]
        pairs = sorted(zip(ids, keys, strict=True))
        scopes = tuple(Scope(0, ((CLASS_SHARED, key),), scope) for scope, key in pairs)
        grant = stage.bob.grant(stage.bob.author, scopes=scopes)
        deep = create(births[-1].node, shared=b"deep %d" % number)
        stage.node.receive([grant, stage.bob.data(put(deep.node, "f", 1), *behind, leaf=grant.id)])
        behind = [deep]
    fold = stage.node.replica.held.fold
    assert max(map(len, fold.births._ends)) <= 64
    assert len(fold.births._ends) <= grants + 1
    assert fold._stops is not None and len(fold._stops.nodes) > 64 * (grants - 1)


def test_lane_no_longer_required_is_decoded_entry_by_entry() -> None:
    """Before, all of it at once: 17 times its bytes, of a log of 6 MB 108 MB."""
    stage, held_max, decoded = Stage(), 0, list[ref[Data]]()
    carol, twin = hand(stage.mesh, "carol"), stage.bob.twin()
    stage.node.receive([stage.bob.grant(carol)])
    node = create(stage.task, shared=b"lost")
    stage.node.receive([carol.data(node), *(carol.data(put(node.node, "f", n)) for n in range(50))])
    held = stage.node.replica.held

    def read(entry: Entry) -> Data | None:
        nonlocal held_max
        data = data_of(entry)
        if data is not None:
            decoded.append(ref(data))
        held_max = max(held_max, sum(each() is not None for each in decoded))
        return data

    held.data_of = read
    # What brought Carol in is on a fork of Bob's, who is not known to have granted it.
    stage.node.receive([twin.grant(bytes([1]) * 32)])
    assert len(decoded) > 50
    assert held_max <= 3
    assert node.node not in stage.node.replica.store.births


def test_creating_parents_of_existing_children_walks_a_chain_once_per_batch() -> None:
    """Else 4,000 of them below a chain of 4,000 births took 1.9 s."""

    class Counting(dict[bytes, bytes]):
        looked_up = 0

        def get(self, key: bytes, default: object = None) -> object:  # type: ignore[override]
            self.looked_up += 1
            return super().get(key, default)

    def name(word: str, number: int) -> bytes:
        return f"{word} {number}".encode()

    tree, births = MovableTree(), Counting()
    tree._births = births
    tree.births((name("chain", n), name("chain", n + 1)) for n in range(1_000))
    ends = [(name("end", n), name("chain", 0)) for n in range(500)]
    tree.births((name("leaf", n), end) for n, (end, _) in enumerate(ends))
    for change in (tree.births, lambda edges: tree.forget(child for child, _ in edges)):
        births.looked_up = 0
        change(ends)
        assert births.looked_up < 2_000 + 10 * len(ends)


def test_backdated_moves_replay_the_log_once_per_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    stage = Stage()
    nodes = [create(stage.task, shared=b"%d" % n) for n in range(40)]
    stage.node.receive([stage.bob.data(*nodes)])
    moved = [
        stage.bob.data(move(nodes[n % 39 + 1].node, stage.top), hlc=pack(TODAY_MS + 1_000, n))
        for n in range(100)
    ]
    stage.node.receive(moved)
    redone = 0
    real = MovableTree._redo

    def redo(self: MovableTree, moves: list[Move], before: dict[bytes, Move | None]) -> None:
        nonlocal redone
        redone += len(moves)
        real(self, moves, before)

    mal = hand(stage.mesh, "mal")
    stage.node.receive([stage.root.grant(mal)])
    monkeypatch.setattr(MovableTree, "_redo", redo)
    past = [mal.data(move(nodes[0].node, nodes[n % 39 + 1].node)) for n in range(100)]
    stage.node.receive(past)
    before = stage.node.replica.state_hash()
    assert redone < 1_000
    stage.node.reload()
    assert stage.node.replica.state_hash() == before


@pytest.mark.parametrize("others", [200, 20_000])
def test_repeatedly_invalidated_creations_add_no_cost_to_others(others: int) -> None:
    """
    A fork of an own log that is pinned to and fro states a birth and takes it back.

    Before, each time the tree was built anew: 50 ms with 10,000 births, 0.9 s with 100,000.
    """
    top = bytes(16)
    store = Store(top, lambda at: (b"", at, b""), lambda at: at.to_bytes(8, "big"))
    known = Birth(top, 0, b"")
    for number in range(1, others):
        store.birth(number.to_bytes(16, "big"), known)
    mine, below = b"m" * 16, b"n" * 16
    store.birth(below, Birth(mine, 0, b""))
    store.move([(Move((1,), (1).to_bytes(16, "big"), mine, b""), 0, 1)])
    with counted() as work:
        for _ in range(200):
            store.birth(mine, known)
            assert store.tree.parent(mine) == top
            assert store.forget_births({mine}) == {mine, below, (1).to_bytes(16, "big")}
            assert store.tree.parent(mine) is None
    # 400 for each turn, and once the tree. To build it for each turn would take 12 million.
    assert work.calls < 400_000


def test_moving_a_lane_end_revalidates_only_the_affected_range(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """
    Of two keys of one member's one voids grants to the other, so that its log ends ever sooner.

    Before, each fork of 300 bytes judged the whole log again: 0.08 s with 4,000 entries.
    """
    length, forks, dead_max = 600, 20, 5
    mesh = new_mesh(limits=((LIMIT_VOID_SUFFIX, dead_max),))
    root, door, sub = root_hand(mesh), hand(mesh, "door"), hand(mesh, "sub")
    entries, twins = [root.grant(door), root.grant(sub)], []
    for _ in range(forks):
        twins.append(door.twin())
        entries.append(door.grant(sub.author))
    grants = [grant.id for grant in entries[2:]]
    for number in range(length):
        cited = number % (length // forks) == 0
        leaf = grants[number * forks // length] if cited else sub.leaf
        entries.append(sub.data(put(number.to_bytes(16, "big"), "f", 1), leaf=leaf))
    node = observer(mesh)
    node.receive(entries)
    judged = 0
    real = Ledger.judge

    def judge(self: Ledger, header: Header, entry_id: bytes) -> object:
        nonlocal judged
        judged += 1
        return real(self, header, entry_id)

    monkeypatch.setattr(Ledger, "judge", judge)
    rivals = [twin.grant(bytes([1]) * 32) for twin in reversed(twins)]
    node.receive(rivals)
    ledger = node.replica.held.ledger
    assert ledger.end(sub.author, LANE_DATA) == (dead_max - 1) * length // forks + 1
    assert judged < length + forks * (forks + 10)
    before = node.replica.state_hash()
    node.reload()
    assert node.replica.state_hash() == before


def test_forks_in_one_message_rebuild_a_busy_worknode_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Before, each of them: with 4,000 entries on it, 300 bytes took 0.11 s, and a message 20 s."""
    stage, busy, forks = Stage(), 300, 50
    mal, twins = hand(stage.mesh, "mal"), []
    stage.node.receive([stage.root.grant(mal)])
    stage.node.receive([stage.bob.data(put(stage.task, "f", n)) for n in range(busy)])
    for number in range(forks):
        twins.append(mal.twin())
        stage.node.receive([mal.data(put(stage.task, "g", number))])
    folded = 0
    real = Fold.fold

    def fold(self: Fold, *args: object, **named: object) -> None:
        nonlocal folded
        folded += 1
        real(self, *args, **named)  # type: ignore[arg-type]

    monkeypatch.setattr(Fold, "fold", fold)
    stage.node.receive([twin.data(put(stage.task, "g", -1)) for twin in reversed(twins)])
    assert folded < busy + 4 * forks
    before = stage.node.replica.state_hash()
    stage.node.reload()
    assert stage.node.replica.state_hash() == before
