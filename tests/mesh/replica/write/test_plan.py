"""Validation of submitted writes, at each limit and one beyond it."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from capability import ops
from capability.ids import CLASS_OWN, CLASS_SHARED, TRASH, own_key, worknode_id
from capability.limits import KEY_BYTES_MAX, KILLS_MAX, NAME_BYTES_MAX, POSITION_BYTES_MAX
from capability.ops import Op, WireDot
from crdt.cells import Dot
from crdt.codec import INT_MAX, encode
from mesh.core.errors import BackPressure, NotFound, Precondition, UsageError
from mesh.core.limits import TEXT_BYTES_MAX, TREE_DEPTH_MAX
from mesh.core.writes import (
    AddToSet,
    Append,
    Create,
    Increment,
    Move,
    RemoveFromSet,
    SetMulti,
    SetRegister,
    Write,
)
from mesh.replica.write.plan import Planner, check_text
from mesh.worknode.state.store import Origin
from tests.mesh.replica.member import MemberHarness


@pytest.fixture
def harness() -> MemberHarness:
    return MemberHarness()


def planner(harness: MemberHarness) -> Planner:
    return Planner(harness.node.replica.store, harness.bob.author)


def check(harness: MemberHarness, *writes: Write) -> None:
    planner(harness).check(writes)


def no_citations(dots: Sequence[Dot]) -> tuple[WireDot, ...]:
    return ()


# Bounds.


def test_texts_are_bounded_in_bytes() -> None:
    check_text("name", "x" * NAME_BYTES_MAX)
    check_text("name", "", bytes_min=0)
    check_text("name", "x")
    for text in ("x" * (NAME_BYTES_MAX + 1), "ü" * (NAME_BYTES_MAX // 2 + 1), "", "\ud800"):
        with pytest.raises(UsageError, match="name"):
            check_text("name", text)


def test_a_create_is_checked_in_every_part(harness: MemberHarness) -> None:
    root = harness.top
    check(
        harness,
        Create(root, "task", shared_key=b"k" * KEY_BYTES_MAX, position=b"p" * POSITION_BYTES_MAX),
        Create(root, "task", nonce=bytes(16), schema=INT_MAX),
        Create(root, "x", shared_key=b"", schema=0),
    )
    for write, message in (
        (Create(root, "task", shared_key=b"k" * (KEY_BYTES_MAX + 1)), "key"),
        (Create(root, "task", shared_key=b"", position=bytes(POSITION_BYTES_MAX + 1)), "position"),
        (Create(root, "", shared_key=b""), "kind"),
        (Create(root, "task", shared_key=b"", schema=-1), "schema"),
        (Create(root, "task", shared_key=b"", schema=INT_MAX + 1), "schema"),
    ):
        with pytest.raises(UsageError, match=message):
            check(harness, write)
    with pytest.raises(NotFound):
        check(harness, Create(b"?" * 16, "task", shared_key=b""))


def test_tree_depth_is_limited(harness: MemberHarness) -> None:
    writes: list[Write] = []
    parent = harness.top
    for _ in range(TREE_DEPTH_MAX):
        writes.append(Create(parent, "task", shared_key=b"deep"))
        parent = worknode_id(parent, CLASS_SHARED, b"deep")
    check(harness, *writes)
    beyond = Create(parent, "task", shared_key=b"deep")
    with pytest.raises(BackPressure, match="max_depth_exceeded"):
        check(harness, *writes, beyond)
    harness.node.write(*writes)
    with pytest.raises(BackPressure, match="max_depth_exceeded") as caught:
        check(harness, beyond)
    assert caught.value.hint


def test_a_move_is_checked_in_every_part(harness: MemberHarness) -> None:
    below = Create(harness.task, "task", shared_key=b"below")
    harness.node.write(below)
    node = worknode_id(harness.task, CLASS_SHARED, b"below")
    at = b"p" * POSITION_BYTES_MAX
    check(harness, Move(node, harness.top, at), Move(node, TRASH), Move(harness.task, TRASH))
    new = Create(harness.top, "task", shared_key=b"new")
    fresh = worknode_id(harness.top, CLASS_SHARED, b"new")
    check(harness, new, Move(fresh, node), Move(node, fresh))
    for error, write in (
        (UsageError, Move(node, harness.top, at + b"p")),
        (NotFound, Move(b"?" * 16, harness.top)),
        (NotFound, Move(node, b"?" * 16)),
        (Precondition, Move(harness.task, node)),
        (Precondition, Move(node, node)),
        (Precondition, Move(harness.top, TRASH)),
    ):
        with pytest.raises(error):
            check(harness, write)


def test_a_field_is_checked_in_every_part(harness: MemberHarness) -> None:
    task = harness.task
    for ns in (0, 6):
        check(harness, SetRegister(task, ns, "f", None), Increment(task, ns, "n", 0))
    largest = "x" * (TEXT_BYTES_MAX - 3)
    assert len(encode(largest)) == TEXT_BYTES_MAX
    check(harness, SetRegister(task, 0, "f", largest))
    check(harness, Increment(task, 0, "n", INT_MAX), Increment(task, 0, "n", -INT_MAX))
    for message, write in (
        ("namespace", SetRegister(task, 7, "f", 1)),
        ("namespace", SetRegister(task, -1, "f", 1)),
        ("namespace", Increment(task, 7, "f", 1)),
        ("field name", SetRegister(task, 0, "", 1)),
        ("field name", Increment(task, 0, "", 1)),
        ("longer than", SetRegister(task, 0, "f", largest + "x")),
        ("field 'f'", SetRegister(task, 0, "f", ("no", "value"))),
        ("increment", Increment(task, 0, "n", 1 << 63)),
        ("increment", Increment(task, 0, "n", -(1 << 63))),
        ("increment", Increment(task, 0, "n", True)),
    ):
        with pytest.raises(UsageError, match=message):
            check(harness, write)
    for write in (SetRegister(b"?" * 16, 0, "f", 1), Increment(b"?" * 16, 0, "n", 1)):
        with pytest.raises(NotFound):
            check(harness, write)


# The operations that writes become.


def test_origins_use_a_shared_key_or_the_own_key(harness: MemberHarness) -> None:
    plan = planner(harness)
    shared = Create(harness.task, "task", shared_key=b"k")
    own = Create(harness.task, "task", nonce=b"n" * 16)
    key = own_key(harness.bob.author, b"n" * 16)
    assert plan.identify(shared) == (
        worknode_id(harness.task, CLASS_SHARED, b"k"),
        Origin(harness.task, CLASS_SHARED, b"k"),
    )
    node, origin = plan.identify(own)
    assert (node, origin) == (
        worknode_id(harness.task, CLASS_OWN, key),
        Origin(harness.task, 0, key),
    )
    assert plan.origin_of(node) is None
    plan.check([own])
    assert plan.origin_of(node) == origin
    assert plan.origin_of(harness.task) == Origin(harness.top, CLASS_SHARED, b"task")


def test_each_write_is_one_operation_if_it_changes_anything(harness: MemberHarness) -> None:
    task, plan = harness.task, planner(harness)
    new = Create(task, "kind", shared_key=b"k", schema=3, position=b"p")
    node = worknode_id(task, CLASS_SHARED, b"k")
    payloads: list[tuple[Write, Op | None]] = [
        (
            new,
            Op(1, 0, node, (), ops.Create(task, CLASS_SHARED, b"k", "kind", 3, ops.MODE_AP, b"p")),
        ),
        (Create(harness.top, "task", shared_key=b"task"), None),
        (Move(task, TRASH, b"p"), Op(2, 0, task, (), ops.Move(TRASH, b"p"))),
        (SetRegister(task, 1, "f", 5), Op(3, 0, task, (), ops.Register(1, "f", 5))),
        (SetMulti(task, 1, "f", 5), Op(4, 0, task, (), ops.MultiValue(1, "f", 5, ()))),
        (AddToSet(task, 1, "f", 5), Op(5, 0, task, (), ops.SetAdd(1, "f", 5, ()))),
        (RemoveFromSet(task, 1, "f", 5), None),
        (Increment(task, 1, "f", 5), Op(7, 0, task, (), ops.Increment(1, "f", 5))),
        (Append(task, 1, "f", 5), Op(8, 0, task, (), ops.Append(1, "f", 5))),
    ]
    for write, op in payloads:
        assert plan.operation(write, no_citations) == op
    assert plan.created == [node, task]


def test_write_replaces_the_live_dots_of_the_same_value(harness: MemberHarness) -> None:
    task = harness.task
    harness.node.write(*(AddToSet(task, 0, "s", value) for value in (1, True, "1", b"1")))
    harness.node.write(SetMulti(task, 0, "m", "old"))
    taken: list[list[Dot]] = []

    def cite(dots: Sequence[Dot]) -> tuple[WireDot, ...]:
        taken.append(list(dots))
        return ((0, len(taken)),)

    plan = planner(harness)
    added = plan.operation(AddToSet(task, 0, "s", True), cite)
    removed = plan.operation(RemoveFromSet(task, 0, "s", 1), cite)
    several = plan.operation(SetMulti(task, 0, "m", "new"), cite)
    assert added is not None and added.payload == ops.SetAdd(0, "s", True, ((0, 1),))
    assert removed == Op(ops.OP_REMOVE, 0, task, (), ops.SetRemove(0, "s", ((0, 2),)))
    assert several is not None and several.payload == ops.MultiValue(0, "m", "new", ((0, 3),))
    live = plan.store.cell(task, (0, "s", 5)).dots  # type: ignore[union-attr]
    values = [[live[at][1] for at in dots] for dots in taken[:2]]
    assert values == [[True], [1]] and values[0][0] is True
    assert len(taken[2]) == 1
    assert plan.operation(RemoveFromSet(task, 0, "s", 2), cite) is None


def test_oldest_dots_are_killed_first_when_over_the_limit(
    harness: MemberHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mesh.replica.write.plan.KILLS_MAX", 2)
    assert KILLS_MAX > 2
    twins = [harness.root.twin() for _ in range(3)]
    for number, twin in enumerate(twins):
        twin.leaf = b""
        op = Op(ops.OP_MULTI_VALUE, 0, harness.task, (), ops.MultiValue(0, "m", number, ()))
        harness.node.receive([harness.root.data(op)])
    taken: list[Dot] = []

    def cite(dots: Sequence[Dot]) -> tuple[WireDot, ...]:
        taken.extend(dots)
        return ()

    plan = planner(harness)
    plan.operation(SetMulti(harness.task, 0, "m", 9), cite)
    cell = plan.store.cell(harness.task, (0, "m", 4))
    assert taken == sorted(cell.dots)[:2]  # type: ignore[union-attr]


def test_draft_reports_the_size_of_its_citations(harness: MemberHarness) -> None:
    task = harness.task
    harness.node.write(AddToSet(task, 0, "s", 1))
    harness.node.write(AddToSet(task, 0, "s", 2))
    writes = [RemoveFromSet(task, 0, "s", at) for at in (1, 2, 3)]
    operations, size = planner(harness).draft(writes)
    assert [type(op.payload) for op in operations if op] == [ops.SetRemove] * 2
    assert size == 7 * (2 + 3) + 34 * 2
    assert planner(harness).draft([SetRegister(task, 0, "f", 1)])[1] == 7
