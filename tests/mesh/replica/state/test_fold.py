"""Applying entries: resolving relative references, including on forked logs."""

from __future__ import annotations

from collections.abc import Callable
from itertools import permutations

import pytest

from capability.bodies import Scope
from capability.entry import LANE_DATA, Entry
from capability.ids import CLASS_SHARED
from capability.ops import NS_SELF, OP_REGISTER, Op, Register
from capability.verifier import data_of
from crdt.cells import REGISTER, SET, DotCell, RegisterCell
from mesh.replica.state import fold as module
from mesh.replica.state.compare import same_waiting_ops
from tests.mesh.replica.checks import observer
from tests.mesh.replica.raw_writer import add, create, inc, put, raw_writer, rem
from tests.mesh.replica.scenario import Scenario
from tests.mesh.replica.world import Node


def items(node: Node, task: bytes) -> list[object]:
    cell = node.replica.store.cell(task, (0, "s", SET))
    assert isinstance(cell, DotCell)
    return [value for _, value in cell.dots.values()]


@pytest.mark.parametrize("distance", [1, 2, 3, 4])
@pytest.mark.parametrize("is_main", [False, True])
def test_own_entry_reference_is_resolved_along_the_branch(distance: int, is_main: bool) -> None:
    """Whether or not the winning branch is the node's main chain."""
    scenario = Scenario()
    before = scenario.bob.data(add(scenario.task, "s", "before"))
    twin = scenario.bob.twin()
    other = [scenario.bob.data(add(scenario.task, "s", f"other {n}")) for n in range(4)]
    branch = [twin.data(add(scenario.task, "s", f"branch {n}")) for n in range(2)]
    # In the very first entry, the add follows a create and a field write.
    branch.append(twin.data(rem(scenario.task, "s", [(-distance, 2 if distance == 4 else 0)])))
    pin = scenario.root.pin(branch[-1])
    node = observer(scenario.mesh)
    node.receive(scenario.node.log()[1:])
    main, side = (branch, other) if is_main else (other, branch)
    node.receive([before, *main, *side, pin])
    lane = node.replica.entry_store.ledger.lane(scenario.bob.author, LANE_DATA)
    assert lane is not None and lane.tip == tip_of(main[-1])
    values = ["a", "before", "branch 0", "branch 1"]
    del values[-distance]
    assert items(node, scenario.task) == values


def test_reapplying_emits_no_events() -> None:
    scenario = Scenario()
    fold = scenario.node.replica.entry_store.fold
    before = scenario.node.replica.state_hash()
    assert fold.drafts == []
    fold.fold_again([scenario.task])
    assert fold.drafts == []
    assert not fold.is_quiet
    assert scenario.node.replica.state_hash() == before


def test_pending_operation_moves_up_its_path_without_revalidation(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A member could queue thousands of operations, and reveal their path from below."""
    scenario = Scenario()
    creates = [create(scenario.top, shared=b"0")]
    for at in range(1, 4):
        creates.append(create(creates[-1].node, shared=b"%d" % at))
    scenario.node.receive([scenario.bob.data(put(creates[-1].node, "f", at)) for at in range(3)])
    fold = scenario.node.replica.entry_store.fold

    def unexpected(*_: object, **__: object) -> None:
        raise AssertionError("judged")

    with monkeypatch.context() as patch:
        patch.setattr(module, "authorize_op", unexpected)
        for at in (3, 2, 1):
            scenario.node.receive([scenario.root.data(creates[at], leaf=b"\7" * 32)])
            assert {node: len(ops) for node, ops in fold.waiting.items()} == {
                creates[at - 1].node: 3
            }
    scenario.node.receive([scenario.root.data(creates[0])])
    assert fold.waiting == {}
    assert fold.undecided == 0


@pytest.mark.parametrize("before", [False, True])
def test_pending_operation_applies_once_its_scope_is_reached(*, before: bool) -> None:
    """However much of the path above is unknown, and whether or not others are waiting."""
    scenario = Scenario()
    high = create(scenario.top, shared=b"high")
    scope = create(high.node, shared=b"scope")
    low, other = create(scope.node, shared=b"low"), create(high.node, shared=b"other")
    carol = raw_writer(scenario.mesh, "carol")
    steps = ((CLASS_SHARED, b"high"), (CLASS_SHARED, b"scope"))
    grant = scenario.root.grant(carol, scopes=(Scope(0, steps, scope.node),))
    scenario.node.receive([grant])
    fold = scenario.node.replica.entry_store.fold
    if before:
        scenario.node.receive([scenario.bob.data(put(other.node, "f", 1))])
        scenario.node.receive([scenario.root.data(other, leaf=b"\7" * 32)])
        assert list(fold.waiting) == [high.node]
    scenario.node.receive([carol.data(put(low.node, "f", 1))])
    assert low.node in fold.waiting
    scenario.node.receive([scenario.root.data(low, leaf=b"\7" * 32)])
    assert fold.undecided == before
    cell = scenario.node.replica.store.cell(low.node, (0, "f", REGISTER))
    assert isinstance(cell, RegisterCell) and cell.value == 1


def test_bodies_are_cached_temporarily(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "_BODIES_MAX", 2)
    scenario = Scenario()
    fold = scenario.node.replica.entry_store.fold
    for n in (1, 2, 3, 3):
        entry = scenario.node.log()[n - 1]
        assert fold._body(n) == data_of(entry)
    assert list(fold._bodies) == [2, 3]


def test_reference_before_the_first_entry_is_invalid() -> None:
    scenario = Scenario()
    for distance in (1, 2, 3):
        cited = Op(OP_REGISTER, 0, scenario.task, ((-distance, 5),), Register(0, "f", distance))
        entry = scenario.bob.twin().data(cited)
        assert entry.header.seq == 2
        node = observer(scenario.mesh)
        node.receive([*scenario.node.log()[1:], entry])
        refused = {} if distance == 1 else {"cites an entry before the first": 1}
        assert node.replica.entry_store.fold.refused == refused


def test_no_operation_predates_the_epoch() -> None:
    scenario = Scenario()
    hlc = scenario.first.header.hlc + 1
    for age in (hlc, hlc + 1):
        node = observer(scenario.mesh)
        entry = scenario.bob.twin().data(inc(scenario.task, "n", 1, age=age), hlc=hlc)
        node.receive([*scenario.node.log()[1:], entry])
        refused = {} if age == hlc else {"operation older than time": 1}
        assert node.replica.entry_store.fold.refused == refused


def tip_of(entry: Entry) -> tuple[int, bytes]:
    return entry.header.seq, entry.id


@pytest.mark.parametrize("write", [inc, put])
def test_permission_through_an_origin_is_lost_with_it(write: Callable[..., Op]) -> None:
    """Otherwise a node that had seen the origin would apply what another node leaves pending."""
    scenario = Scenario()
    carol, twin = raw_writer(scenario.mesh, "carol"), scenario.bob.twin()
    scenario.node.receive([scenario.root.grant(carol)])
    creation = create(scenario.task, own=(scenario.bob.author, 2))
    scenario.node.receive([scenario.bob.data(creation), carol.data(write(creation.node, "f", 1))])
    scenario.node.receive([twin.data(put(scenario.task, "f", 2))])
    fold = scenario.node.replica.entry_store.fold
    assert fold.undecided == 1
    scenario.node.receive([carol.data(write(creation.node, "f", 2))])
    assert fold.undecided == 2
    before = scenario.node.replica.state_hash()
    scenario.node.reload()
    assert scenario.node.replica.state_hash() == before


def test_a_write_to_anothers_item_waits_for_its_ancestors_in_every_order() -> None:
    """A newcomer rejects a snapshot whose waiting operations differ from those of a replay."""
    scenario = Scenario()
    carol, dave = (raw_writer(scenario.mesh, name) for name in ("carol", "dave"))
    scenario.node.receive([scenario.root.grant(carol), scenario.root.grant(dave)])
    parent = create(scenario.task, own=(scenario.bob.author, 2))
    child = create(parent.node, own=(carol.author, 1))
    entries = carol.data(child), dave.data(put(child.node, "f", 1, ns=NS_SELF))
    nodes = []
    for order in permutations(entries):
        nodes.append(node := observer(scenario.mesh))
        node.receive(scenario.node.log()[1:])
        for entry in order:
            node.receive([entry])
    assert same_waiting_ops(*(node.replica.entry_store for node in nodes))
    last = scenario.bob.data(parent)
    for node in nodes:
        node.receive([last])
        assert node.replica.store.exists(child.node) and node.replica.counts()["undecided"] == 0
        assert node.replica.store.cell(child.node, (NS_SELF, "f", REGISTER)) is None
