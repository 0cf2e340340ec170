"""Starting from a snapshot whose validation results have since changed."""

from __future__ import annotations

from typing import Any

import pytest

from capability import permissions
from capability.bodies import Scope
from capability.entry import Entry
from capability.ids import CLASS_SHARED, worknode_id
from crdt.cells import REGISTER, RegisterCell
from crdt.codec import Value, decode, encode
from crdt.hlc import Clock, pack
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.records import PutSnapshot
from mesh.replica.state import snapshot
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.snapshot import FOLD_VERSION, FOLD_VERSION_UNPAGED, Basis, Unreadable
from mesh.worknode import origin_index as born_pages
from mesh.worknode.store import Store
from tests.mesh.replica.checks import observer, situation
from tests.mesh.replica.hand import create, hand, move, put
from tests.mesh.replica.stage import Stage
from tests.mesh.replica.world import Node


def value_of(node: Node, worknode: bytes) -> object:
    cell = node.replica.store.cell(worknode, (0, "f", REGISTER))
    return cell.value if isinstance(cell, RegisterCell) else None


def settled(stage: Stage, worknode: bytes, *more: Entry) -> tuple[object, object]:
    """The value at a snapshot, and after a start from it and what came since."""
    node = stage.node
    node.run(node.replica.snapshot(least=1))
    before = value_of(node, worknode)
    node.receive(more)
    running = situation(node)
    node.reload()
    assert situation(node) == running
    other = observer(stage.mesh)
    other.receive(node.log()[1:])
    assert other.replica.state_hash() == node.replica.state_hash()
    return before, value_of(node, worknode)


def born(stage: Stage) -> bytes:
    """A Worknode that no counted entry touches, and that all know."""
    op = create(stage.top, shared=b"lone")
    stage.node.receive([stage.root.data(op, leaf=b"\7" * 32)])
    return op.node


def test_newly_invalid_entry_is_removed() -> None:
    stage = Stage()
    lone = born(stage)
    twin = stage.bob.twin()
    stage.node.receive([stage.bob.data(put(lone, "f", 1))])
    assert settled(stage, lone, twin.data(put(stage.task, "g", 1))) == (1, None)


def test_newly_valid_entry_is_applied() -> None:
    stage = Stage()
    lone = born(stage)
    twin = stage.bob.twin()
    mine = stage.bob.data(put(lone, "f", 1))
    stage.node.receive([mine, twin.data(put(stage.task, "g", 1))])
    assert settled(stage, lone, stage.root.pin(mine)) == (None, 1)


def test_newly_valid_entry_on_an_untouched_item_is_applied() -> None:
    stage = Stage()
    op = create(stage.top, shared=b"new")
    twin = stage.bob.twin()
    mine = stage.bob.data(op, put(op.node, "f", 1))
    stage.node.receive([mine, twin.data(put(stage.task, "g", 1))])
    assert settled(stage, op.node, stage.root.pin(mine)) == (None, 1)


def test_unparked_entry_is_applied() -> None:
    stage = Stage()
    lone = born(stage)
    far = pack(stage.node.now.wall_ms + 2 * SKEW_MS_MAX, 0)
    stage.node.receive([stage.bob.data(put(lone, "f", 1), hlc=far)])
    stage.node.run(stage.node.replica.snapshot(least=1))
    assert value_of(stage.node, lone) is None
    stage.node.tick(2 * SKEW_MS_MAX)
    stage.node.reload()
    stage.node.run(stage.node.replica.wake(stage.node.now))
    assert value_of(stage.node, lone) == 1


def test_newly_required_origin_unblocks_pending_operations() -> None:
    stage = Stage()
    carol = hand(stage.mesh, "carol")
    op = create(stage.top, shared=b"new")
    twin = stage.bob.twin()
    mine = stage.bob.data(op)
    grant = stage.root.grant(carol)
    waits = carol.data(put(op.node, "f", 1))
    stage.node.receive([mine, twin.data(put(stage.task, "g", 1)), grant, waits])
    assert settled(stage, op.node, stage.root.pin(mine)) == (None, 1)


def test_operation_is_pending_again_when_its_origin_is_not_required() -> None:
    stage = Stage()
    carol = hand(stage.mesh, "carol")
    op = create(stage.top, shared=b"new")
    twin = stage.bob.twin()
    grant = stage.root.grant(carol)
    stage.node.receive([stage.bob.data(op), grant, carol.data(put(op.node, "f", 1))])
    assert settled(stage, op.node, twin.data(put(stage.task, "g", 1))) == (1, None)


def test_entry_valid_under_its_author_again_loses_the_adopters_permissions() -> None:
    stage = Stage()
    anna, dan = hand(stage.mesh, "anna"), hand(stage.mesh, "dan")
    op = create(stage.top, shared=b"lone")
    given = stage.root.grant(anna, perms=permissions.ALL)
    below = Scope(
        0, ((CLASS_SHARED, b"elsewhere"),), worknode_id(stage.top, CLASS_SHARED, b"elsewhere")
    )
    let_in = stage.bob.grant(dan, scopes=(below,))
    outside = dan.data(put(op.node, "f", 1))
    stage.node.receive(
        [
            stage.root.data(op),
            given,
            let_in,
            outside,
            anna.cut(let_in.id, ()),
            stage.root.adopt(1, outside),
        ]
    )
    assert settled(stage, op.node, stage.root.cut(given.id, ())) == (1, None)


# By itself: what is in it, and what is not taken for one.

RULES = 7


def eventful() -> Stage:
    """A stage with something of each kind that a snapshot has."""
    stage = Stage()
    carol = hand(stage.mesh, "carol")
    below, unborn = create(stage.task, shared=b"below"), create(stage.top, shared=b"unborn")
    stage.node.receive(
        [
            stage.root.grant(carol),
            stage.bob.data(below, move(below.node, stage.top, b"\x40")),
            stage.bob.data(put(unborn.node, "f", 1), put(unborn.node, "g", 1)),
            stage.bob.data(put(stage.task, "f", 1), hlc=pack(stage.node.now.wall_ms * 2, 0)),
            carol.twin().data(put(stage.task, "f", 1)),
            carol.data(put(stage.task, "f", 2)),
        ]
    )
    return stage


def empty(stage: Stage) -> EntryStore:
    """The log of *stage*, of which nothing is folded."""
    held = stage.node.replica.held
    store = Store(stage.top, held.table.order, held.table.dot_id)
    return EntryStore(held.ledger, held.table, store, Clock(), held.reader, held.author)


def restored(held: EntryStore, data: bytes, n: int) -> Basis | None:
    """Put a snapshot into an empty fold, if it is one that can be read."""
    parts = snapshot.read(data, n=n, rules=RULES, is_lent=False)
    return None if parts is None else snapshot.restore(held, parts)


def changed(data: bytes, at: int, value: Value) -> bytes:
    """The snapshot with another *value* in one place."""
    parts = decode(data, size_max=len(data))
    assert isinstance(parts, tuple)
    return encode((*parts[:at], value, *parts[at + 1 :]))


@pytest.mark.parametrize("page", [1, 3, 512])
def test_materialized_state_round_trips(page: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(born_pages, "PAGE_BIRTHS", page)
    stage = eventful()
    held, found = stage.node.replica.held, empty(stage)
    table, births = held.table, held.store.births
    saved = snapshot.dump(held, rules=RULES)
    stage.node.store.commit([saved])
    data = saved.data
    basis = restored(found, data, table.last)
    parts = decode(data, size_max=len(data))
    assert isinstance(parts, tuple) and isinstance(parts[4], tuple)
    assert len(parts[4]) == -(-len(births) // page)
    assert basis == Basis(bytes(table.verdicts), bytes(table.required), frozenset(table.parked))
    assert 0 in basis.required[1:] and len(basis.parked) == 1
    assert len(births) == 2 and found.store.births == births
    assert dict(found.store.worknodes) == dict(held.store.worknodes)
    assert [found.store.parent(node) for node in births] == [stage.top] * 2
    assert list(map(len, held.fold.waiting.values())) == [2]
    assert found.fold.waiting == held.fold.waiting
    assert found.hash.leaves == held.hash.leaves
    found.hash.update(found.store)
    assert found.hash.value(1) == stage.node.replica.state_hash()


def test_snapshot_of_another_version_or_length_is_ignored() -> None:
    stage = eventful()
    held, found = stage.node.replica.held, empty(stage)
    last, good = held.table.last, snapshot.dump(held, rules=RULES).data
    verdicts, required = bytes(held.table.verdicts), bytes(held.table.required)
    for data, n in (
        (changed(good, 0, FOLD_VERSION + 1), last),
        (changed(good, 1, RULES + 1), last),
        (changed(good, 2, (verdicts, required[1:])), last),
        (changed(good, 2, (verdicts[1:], required)), last),
        (good, last + 1),
        (good, last - 1),
        (good[:-1], last),
        (encode(7), last),
    ):
        assert restored(found, data, n) is None
    assert (found.store.births, dict(found.store.worknodes), found.fold.waiting) == ({}, {}, {})
    assert restored(found, good, last) is not None


def test_old_layout_snapshot_is_rebuilt_from_the_log() -> None:
    node = eventful().node
    state, kept = node.replica.state_hash(), snapshot.dump(node.replica.held, rules=1)
    node.store.commit([PutSnapshot(kept.n, changed(kept.data, 0, FOLD_VERSION_UNPAGED - 1))])
    node.reload()
    assert node.replica.state_hash() == state
    assert node.replica.snapshot(least=1)


@pytest.mark.parametrize(
    ("nodes", "parents", "said"),
    [
        ("ab", (("b", 1), ("a", 1)), "birth ancestor"),
        ("a", (("a", 1),), "birth ancestor"),
        ("aa", (("b", 2),), "once each"),
        ("ab", (("c", 1),), "1 parents of 2"),
        ("ab", (("c", 3), ("d", -1)), "-1 children"),
    ],
)
def test_origins_that_do_not_form_a_tree_are_refused(nodes: str, parents: Any, said: str) -> None:
    stage = eventful()
    held = stage.node.replica.held
    runs = tuple((name.encode() * 16, count) for name, count in parents)
    page = (b"".join(name.encode() * 16 for name in nodes), runs, b"")
    bad = changed(snapshot.dump(held, rules=RULES).data, 4, (page,))
    with pytest.raises(Unreadable, match=said):
        restored(empty(stage), bad, held.table.last)


@pytest.mark.parametrize("at", range(3, 9))
def test_malformed_current_version_snapshot_is_reported(at: int) -> None:
    stage = eventful()
    held = stage.node.replica.held
    bad = changed(snapshot.dump(held, rules=RULES).data, at, 7)
    with pytest.raises(Unreadable, match="TypeError: "):
        restored(empty(stage), bad, held.table.last)
