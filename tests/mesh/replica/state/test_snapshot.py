"""Starting from a snapshot whose validation results have since changed."""

from __future__ import annotations

from typing import Any

import pytest

from capability import permissions
from capability.bodies import Scope
from capability.entry import Entry
from capability.ids import CLASS_SHARED, worknode_id
from capability.ops import NS_CONFIG
from crdt.cells import REGISTER, RegisterCell
from crdt.codec import Value, decode, encode
from crdt.hlc import Clock, pack
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.records import PutSnapshot
from mesh.replica.state import snapshot
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.snapshot import FOLD_VERSION, FOLD_VERSION_UNPAGED, Basis, Unreadable
from mesh.worknode.state import origin_index as born_pages
from mesh.worknode.state.store import Store
from tests.mesh.replica.checks import observable_state, observer
from tests.mesh.replica.raw_writer import create, move, put, raw_writer
from tests.mesh.replica.scenario import Scenario
from tests.mesh.replica.world import Node


def value_of(node: Node, worknode: bytes) -> object:
    cell = node.replica.store.cell(worknode, (0, "f", REGISTER))
    return cell.value if isinstance(cell, RegisterCell) else None


def settled(scenario: Scenario, worknode: bytes, *more: Entry) -> tuple[object, object]:
    """Return the value at a snapshot, and after a restart from it and the later entries."""
    node = scenario.node
    node.run(node.replica.snapshot(least=1))
    before = value_of(node, worknode)
    node.receive(more)
    running = observable_state(node)
    node.reload()
    assert observable_state(node) == running
    other = observer(scenario.mesh)
    other.receive(node.log()[1:])
    assert other.replica.state_hash() == node.replica.state_hash()
    return before, value_of(node, worknode)


def untouched_item(scenario: Scenario) -> bytes:
    """Return a Worknode whose origin is known, but that no valid entry touches."""
    op = create(scenario.top, shared=b"lone")
    scenario.node.receive([scenario.root.data(op, leaf=b"\7" * 32)])
    return op.node


def test_newly_invalid_entry_is_removed() -> None:
    scenario = Scenario()
    lone = untouched_item(scenario)
    twin = scenario.bob.twin()
    scenario.node.receive([scenario.bob.data(put(lone, "f", 1))])
    assert settled(scenario, lone, twin.data(put(scenario.task, "g", 1))) == (1, None)


def test_newly_valid_entry_is_applied() -> None:
    scenario = Scenario()
    lone = untouched_item(scenario)
    twin = scenario.bob.twin()
    own_entry = scenario.bob.data(put(lone, "f", 1))
    scenario.node.receive([own_entry, twin.data(put(scenario.task, "g", 1))])
    assert settled(scenario, lone, scenario.root.pin(own_entry)) == (None, 1)


def test_newly_valid_entry_on_an_untouched_item_is_applied() -> None:
    scenario = Scenario()
    op = create(scenario.top, shared=b"new")
    twin = scenario.bob.twin()
    own_entry = scenario.bob.data(op, put(op.node, "f", 1))
    scenario.node.receive([own_entry, twin.data(put(scenario.task, "g", 1))])
    assert settled(scenario, op.node, scenario.root.pin(own_entry)) == (None, 1)


def test_unparked_entry_is_applied() -> None:
    scenario = Scenario()
    lone = untouched_item(scenario)
    future = pack(scenario.node.now.wall_ms + 2 * SKEW_MS_MAX, 0)
    scenario.node.receive([scenario.bob.data(put(lone, "f", 1), hlc=future)])
    scenario.node.run(scenario.node.replica.snapshot(least=1))
    assert value_of(scenario.node, lone) is None
    scenario.node.tick(2 * SKEW_MS_MAX)
    scenario.node.reload()
    scenario.node.run(scenario.node.replica.wake(scenario.node.now))
    assert value_of(scenario.node, lone) == 1


def test_newly_required_origin_unblocks_pending_operations() -> None:
    scenario = Scenario()
    carol = raw_writer(scenario.mesh, "carol")
    op = create(scenario.top, shared=b"new")
    twin = scenario.bob.twin()
    own_entry = scenario.bob.data(op)
    grant = scenario.root.grant(carol)
    pending = carol.data(put(op.node, "f", 1))
    scenario.node.receive([own_entry, twin.data(put(scenario.task, "g", 1)), grant, pending])
    assert settled(scenario, op.node, scenario.root.pin(own_entry)) == (None, 1)


def test_operation_is_pending_again_when_its_origin_is_not_required() -> None:
    scenario = Scenario()
    carol = raw_writer(scenario.mesh, "carol")
    op = create(scenario.top, shared=b"new")
    twin = scenario.bob.twin()
    grant = scenario.root.grant(carol)
    scenario.node.receive([scenario.bob.data(op), grant, carol.data(put(op.node, "f", 1))])
    assert settled(scenario, op.node, twin.data(put(scenario.task, "g", 1))) == (1, None)


def test_entry_valid_under_its_author_again_loses_the_adopters_permissions() -> None:
    scenario = Scenario()
    anna, dan = raw_writer(scenario.mesh, "anna"), raw_writer(scenario.mesh, "dan")
    op = create(scenario.top, shared=b"lone")
    annas_grant = scenario.root.grant(anna, perms=permissions.ALL)
    below = Scope(
        0, ((CLASS_SHARED, b"elsewhere"),), worknode_id(scenario.top, CLASS_SHARED, b"elsewhere")
    )
    dans_grant = scenario.bob.grant(dan, scopes=(below,))
    outside = dan.data(put(op.node, "f", 1))
    scenario.node.receive(
        [
            scenario.root.data(op),
            annas_grant,
            dans_grant,
            outside,
            anna.cut(dans_grant.id, ()),
            scenario.root.adopt(1, outside),
        ]
    )
    assert settled(scenario, op.node, scenario.root.cut(annas_grant.id, ())) == (1, None)


def test_operation_that_only_its_former_adopter_could_write_stops_waiting() -> None:
    scenario = Scenario()
    node, root = scenario.node, scenario.root
    anna, dan = raw_writer(scenario.mesh, "anna"), raw_writer(scenario.mesh, "dan")
    annas_grant, dans_grant = root.grant(anna, perms=permissions.ALL), scenario.bob.grant(dan)
    unborn = create(scenario.top, shared=b"unborn").node
    entry = dan.data(put(unborn, "f", 1), put(unborn, "f", 1, ns=NS_CONFIG))
    node.receive(
        [annas_grant, dans_grant, entry, anna.cut(dans_grant.id, ()), root.adopt(1, entry)]
    )
    assert node.replica.counts()["undecided"] == 2
    node.run(node.replica.snapshot(least=1))
    node.receive([root.cut(annas_grant.id, ())])
    assert node.replica.counts()["undecided"] == 1
    node.reload()
    assert node.replica.entry_store.saved_n and node.replica.counts()["undecided"] == 1


# The snapshot alone: its contents, and data that is rejected as a snapshot.

RULES = 7


def full_scenario() -> Scenario:
    """Return a scenario with every kind of content that a snapshot stores."""
    scenario = Scenario()
    carol = raw_writer(scenario.mesh, "carol")
    below, missing = create(scenario.task, shared=b"below"), create(scenario.top, shared=b"unborn")
    scenario.node.receive(
        [
            scenario.root.grant(carol),
            scenario.bob.data(below, move(below.node, scenario.top, b"\x40")),
            scenario.bob.data(put(missing.node, "f", 1), put(missing.node, "g", 1)),
            scenario.bob.data(
                put(scenario.task, "f", 1), hlc=pack(scenario.node.now.wall_ms * 2, 0)
            ),
            carol.twin().data(put(scenario.task, "f", 1)),
            carol.data(put(scenario.task, "f", 2)),
        ]
    )
    return scenario


def empty(scenario: Scenario) -> EntryStore:
    """Return the log of *scenario*, with nothing applied."""
    entry_store = scenario.node.replica.entry_store
    store = Store(scenario.top, entry_store.table.order, entry_store.table.dot_id)
    return EntryStore(
        entry_store.ledger,
        entry_store.table,
        store,
        Clock(),
        entry_store.reader,
        entry_store.author,
    )


def restored(entry_store: EntryStore, data: bytes, n: int) -> Basis | None:
    """Restore a snapshot into an empty state, if it is readable."""
    parts = snapshot.read(data, n=n, rules=RULES, is_unverified=False)
    return None if parts is None else snapshot.restore(entry_store, parts)


def changed(data: bytes, at: int, value: Value) -> bytes:
    """Return the snapshot with one part replaced by *value*."""
    parts = decode(data, size_max=len(data))
    assert isinstance(parts, tuple)
    return encode((*parts[:at], value, *parts[at + 1 :]))


@pytest.mark.parametrize("page", [1, 3, 512])
def test_materialized_state_round_trips(page: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(born_pages, "PAGE_ORIGINS", page)
    scenario = full_scenario()
    entry_store, restored_store = scenario.node.replica.entry_store, empty(scenario)
    table, origins = entry_store.table, entry_store.store.origins
    saved = snapshot.dump(entry_store, rules=RULES)
    scenario.node.store.commit([saved])
    data = saved.data
    basis = restored(restored_store, data, table.last)
    parts = decode(data, size_max=len(data))
    assert isinstance(parts, tuple) and isinstance(parts[4], tuple)
    assert len(parts[4]) == -(-len(origins) // page)
    assert basis == Basis(bytes(table.verdicts), bytes(table.required), frozenset(table.parked))
    assert 0 in basis.required[1:] and len(basis.parked) == 1
    assert len(origins) == 2 and restored_store.store.origins == origins
    assert dict(restored_store.store.worknodes) == dict(entry_store.store.worknodes)
    assert [restored_store.store.parent(node) for node in origins] == [scenario.top] * 2
    assert list(map(len, entry_store.fold.waiting.values())) == [2]
    assert restored_store.fold.waiting == entry_store.fold.waiting
    assert restored_store.hash.leaves == entry_store.hash.leaves
    restored_store.hash.update(restored_store.store)
    assert restored_store.hash.value(1) == scenario.node.replica.state_hash()


def test_snapshot_of_another_version_or_length_is_ignored() -> None:
    scenario = full_scenario()
    entry_store, restored_store = scenario.node.replica.entry_store, empty(scenario)
    last, good = entry_store.table.last, snapshot.dump(entry_store, rules=RULES).data
    verdicts, required = bytes(entry_store.table.verdicts), bytes(entry_store.table.required)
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
        assert restored(restored_store, data, n) is None
    assert (
        restored_store.store.origins,
        dict(restored_store.store.worknodes),
        restored_store.fold.waiting,
    ) == ({}, {}, {})
    assert restored(restored_store, good, last) is not None


def test_old_layout_snapshot_is_rebuilt_from_the_log() -> None:
    node = full_scenario().node
    state, saved = node.replica.state_hash(), snapshot.dump(node.replica.entry_store, rules=1)
    node.store.commit([PutSnapshot(saved.n, changed(saved.data, 0, FOLD_VERSION_UNPAGED - 1))])
    node.reload()
    assert node.replica.state_hash() == state
    assert node.replica.snapshot(least=1)


@pytest.mark.parametrize(
    ("nodes", "parents", "message"),
    [
        ("ab", (("b", 1), ("a", 1)), "under its own descendant"),
        ("a", (("a", 1),), "under its own descendant"),
        ("aa", (("b", 2),), "have a duplicate item"),
        ("ab", (("c", 1),), "parents for 1 items, but has 2"),
        ("ab", (("c", 3), ("d", -1)), "invalid child count: -1"),
    ],
)
def test_origins_that_do_not_form_a_tree_are_refused(
    nodes: str, parents: Any, message: str
) -> None:
    scenario = full_scenario()
    entry_store = scenario.node.replica.entry_store
    runs = tuple((name.encode() * 16, count) for name, count in parents)
    page = (b"".join(name.encode() * 16 for name in nodes), runs, b"")
    bad = changed(snapshot.dump(entry_store, rules=RULES).data, 4, (page,))
    with pytest.raises(Unreadable, match=message):
        restored(empty(scenario), bad, entry_store.table.last)


@pytest.mark.parametrize("at", range(3, 9))
def test_malformed_current_version_snapshot_is_reported(at: int) -> None:
    scenario = full_scenario()
    entry_store = scenario.node.replica.entry_store
    bad = changed(snapshot.dump(entry_store, rules=RULES).data, at, 7)
    with pytest.raises(Unreadable, match="TypeError: "):
        restored(empty(scenario), bad, entry_store.table.last)
