"""Every operation of the log survives both repairs that move entries: a reissue, and a recovery."""

from __future__ import annotations

from collections.abc import Callable
from typing import get_args

import pytest
from attrs import evolve, fields_dict

from capability import ops
from capability.data_body import decode_data
from capability.entry import Entry
from capability.ops import Op, Payload, WireDot
from mesh.core.writes import SetRegister
from mesh.replica.repair.reissue import already_reissued
from mesh.replica.repair.rekeyed_rows import SealedRowFilter
from mesh.worknode.lifecycle.duplicates import duplication
from tests.mesh.replica.raw_writer import add, create, put
from tests.mesh.replica.repair.recovering import RecoveringHome
from tests.mesh.replica.repair.rekeyed import RekeyedNode, operations_of

Dots = tuple[WireDot, ...]

#: For each operation's code, a payload. It gets a parent, and the dots that it removes if it can.
PAYLOADS: dict[int, Callable[[bytes, Dots], Payload]] = {
    ops.OP_CREATE: lambda parent, _: create(parent, shared=b"k" * 32).payload,
    ops.OP_MOVE: lambda parent, _: ops.Move(parent, b"\x80"),
    ops.OP_REGISTER: lambda *_: ops.Register(0, "f", 1),
    ops.OP_MULTI_VALUE: lambda _, kills: ops.MultiValue(0, "f", 1, kills),
    ops.OP_ADD: lambda _, kills: ops.SetAdd(0, "s", 1, kills),
    ops.OP_REMOVE: lambda _, kills: ops.SetRemove(0, "s", kills),
    ops.OP_INCREMENT: lambda *_: ops.Increment(0, "n", 1),
    ops.OP_APPEND: lambda *_: ops.Append(0, "log", 1),
    ops.OP_CLAIM: lambda *_: ops.Claim(1, 0),
    ops.OP_RELEASE: lambda _, kills: ops.Release(kills),
    ops.OP_RESULT: lambda *_: ops.Result(attempt=1, ok=True, value=7),
    ops.OP_EMIT: lambda *_: ops.EmitEvent("deployed", 1),
    ops.OP_ATTEST: lambda *_: ops.Reserved(ops.OP_ATTEST, (1, None)),
}
CODES = {name: code for name, code in vars(ops).items() if name.startswith("OP_")}
every_operation = pytest.mark.parametrize("code", CODES.values(), ids=CODES.keys())


def operation(code: int, task: bytes, parent: bytes, dots: Dots) -> Op:
    """Return an operation that has *dots* wherever it can have any."""
    node = create(parent, shared=b"k" * 32).node if code == ops.OP_CREATE else task
    return Op(code, 0, node, dots, PAYLOADS[code](parent, dots))


def only_operation(entry: Entry) -> Op:
    (op,) = operations_of(entry)
    return evolve(op, age=0)


def test_the_table_has_every_operation_and_every_payload() -> None:
    assert set(PAYLOADS) == set(CODES.values())
    assert {type(build(b"p" * 16, ())) for build in PAYLOADS.values()} == set(get_args(Payload))


@every_operation
def test_an_operation_is_declared_as_removing_if_it_has_dots(code: int) -> None:
    payload = PAYLOADS[code](b"p" * 16, ())
    has_dots = any("WireDot" in str(it.type) for it in fields_dict(type(payload)).values())
    assert isinstance(payload, ops.Removal) == (code in ops.REMOVING) == has_dots


@every_operation
@pytest.mark.parametrize("is_by_id", [False, True])
def test_a_new_key_reissues_it_once_and_its_dots_follow(code: int, is_by_id: bool) -> None:
    rekeyed = RekeyedNode()
    task, top = rekeyed.task, rekeyed.harness.top
    target = rekeyed.old.data(add(task, "s", 1))
    dots = ((1, 0),) if is_by_id else ((-1, 0),)
    stranded = rekeyed.old.data(operation(code, task, top, dots), refs=[target.id] * is_by_id)
    target_copy, copy = rekeyed.reissued(target, stranded)
    assert decode_data(copy.body).refs == (target_copy.id,)
    assert only_operation(copy) == operation(code, task, top, ((1, 0),))
    row_filter = SealedRowFilter(rekeyed.replica.entry_store)
    found = already_reissued(row_filter, rekeyed.replica.author, [target, stranded])
    assert found == [(0, copy.header.seq - 1), (1, copy.header.seq)]


@every_operation
def test_a_new_key_reissues_it_if_the_target_of_its_dots_is_lost(code: int) -> None:
    rekeyed = RekeyedNode()
    task, top = rekeyed.task, rekeyed.harness.top
    stranded = rekeyed.old.data(operation(code, task, top, ((1, 0),)), refs=[b"?" * 32])
    (copy,) = rekeyed.reissued(stranded)
    assert only_operation(copy) == operation(code, task, top, ())


@every_operation
def test_a_recovery_appends_it_and_its_dots_follow(code: int) -> None:
    home = RecoveringHome()
    task, top = home.harness.task, home.harness.top
    other = home.own_writer.twin()
    set_aside = home.own_writer.data(operation(code, task, top, ((-1, 0),)))
    home.harness.node.receive([other.data(put(task, "g", at)) for at in range(2)])
    _, (appended,), _ = home.finish(set_aside)
    assert only_operation(appended) == operation(code, task, top, ((-3, 0),))


def stranded_after_a_claim(rekeyed: RekeyedNode) -> tuple[Entry, Entry]:
    """Replicate a claim of the old key. Return a later write, and a future-dated result."""
    claim = operation(ops.OP_CLAIM, rekeyed.task, b"", ())
    rekeyed.harness.node.receive([rekeyed.old.data(claim)])
    future = (rekeyed.harness.node.now.wall_ms + 9_999_999) << 16
    result = operation(ops.OP_RESULT, rekeyed.task, b"", ())
    before = rekeyed.old.data(put(rekeyed.task, "g", 1))
    return before, rekeyed.old.data(result, put(rekeyed.task, "f", 1), hlc=future)


def test_a_stranded_result_counts_although_its_claim_stays_with_the_old_key() -> None:
    rekeyed = RekeyedNode()
    before, result = stranded_after_a_claim(rekeyed)
    first, *_, last = rekeyed.reissued(before, result)
    store = rekeyed.replica.store
    state = store.task_state(rekeyed.task)
    assert (state.status, state.holder) == ("completed", None)
    assert state.result is not None and state.result.value == (True, 7)
    assert duplication(store.worknodes[rekeyed.task], state) is None
    row_filter = SealedRowFilter(rekeyed.replica.entry_store)
    found = already_reissued(row_filter, rekeyed.replica.author, [before, result])
    assert found == [(0, first.header.seq), (1, last.header.seq)]


@pytest.mark.parametrize("statuses", [["cancelled"], ["cancelled", "pending"]])
def test_such_a_result_undoes_no_cancellation_or_reopening(statuses: list[str]) -> None:
    rekeyed = RekeyedNode()
    _, result = stranded_after_a_claim(rekeyed)
    for status in statuses:
        rekeyed.harness.node.write(SetRegister(rekeyed.task, ops.NS_WORK, "status", status))
    rekeyed.reissued(result)
    assert rekeyed.replica.store.task_state(rekeyed.task).status == statuses[-1]
