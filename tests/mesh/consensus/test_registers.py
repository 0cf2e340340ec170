"""The register state machine: one writer wins each decision, despite retries."""

from __future__ import annotations

from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from capability.decision import VALUE_BYTES_MAX
from capability.limits import NAME_BYTES_MAX
from capability.permit import VOTERS_MAX
from crdt.codec import INT_MAX, encode
from mesh.consensus.codec import FIELD_BYTES_MAX
from mesh.consensus.holdings import CLAIMS_MAX, HANDOVERS_MAX, Ended, ExclusiveClaim, Handover
from mesh.consensus.messages import ChangeRequest
from mesh.consensus.registers import (
    CHANGE_IDS_MAX,
    EVICTED_MAX,
    REGISTERS_MAX,
    Change,
    ChangeId,
    Register,
    Registers,
    command_of,
    key_of,
)
from mesh.consensus.state import Certifiable, State

LOT, NODE = b"l" * 16, b"n" * 16


def change(
    who: str, number: int, after: int, value: str = "", *, is_again: bool = False, **more: Any
) -> Change:
    asked, node = encode(value or f"{who} {number}"), more.pop("node", NODE)
    ask = ChangeRequest(number, LOT, node, 0, b"live", after, asked, is_again)
    return Change(who.encode() * 32, ask, **{"is_last": True, **more})


def test_first_of_two_concurrent_writers_wins() -> None:
    fields = Registers()
    first, late = fields.apply(4, change("a", 1, 0)), fields.apply(5, change("b", 1, 0))
    assert first is not None and first.is_applied
    assert late is not None and not late.is_applied
    assert (late.current.index, late.current.author) == (4, b"a" * 32)
    then = fields.apply(6, change("b", 2, 4))
    assert then is not None and then.is_applied


def test_retry_gets_the_same_result_after_later_writes() -> None:
    fields = Registers()
    fields.apply(1, change("a", 1, 0))
    for index in range(2, CHANGE_IDS_MAX + 1):
        fields.apply(index, change("b", index, index - 1))
        again = fields.apply(100 + index, change("a", 1, 0, is_again=True))
        assert again is not None and again.is_applied and again.current.index == index
    fields.apply(CHANGE_IDS_MAX + 1, change("b", CHANGE_IDS_MAX + 1, CHANGE_IDS_MAX))
    # The outcome is now unknown, so it must not be reported as a failure.
    assert fields.apply(200, change("a", 1, 0, is_again=True)) is None
    late = fields.apply(201, change("c", 1, 0))
    assert late is not None and not late.is_applied


def test_logged_value_frees_capacity_and_is_still_compared() -> None:
    fields = Registers()
    fields.apply(7, change("a", 1, 0))
    (key,) = fields.known
    other = change("b", 1, 0, node=b"m" * 16, ended=(Ended(key, 7), Ended(key, 6)))
    fields.apply(8, other)
    assert (set(fields.known), fields.evicted) == ({key_of(other.ask)}, {key: 7})
    assert fields.apply(9, change("b", 2, 0)) is None, "based on a stale value"
    result = fields.apply(10, change("b", 3, 7))
    assert result is not None and result.is_applied and not fields.evicted
    # For a field that was evicted long ago, the proposer consults the mesh's log.
    fields = Registers()
    assert fields.apply(11, change("a", 1, 3, is_last=False)) is None
    assert fields.apply(12, change("a", 1, 3)) is not None


def test_field_count_is_limited() -> None:
    fields = Registers()
    for number in range(REGISTERS_MAX):
        fields.apply(1, change("a", 1, 0, node=number.to_bytes(16, "big")))
    assert fields.apply(2, change("a", 1, 0)) is None
    fields.evicted = {bytes((n >> 8, n & 255)): 1 for n in range(EVICTED_MAX)}
    fields.apply(3, change("b", 1, 0, ended=(Ended(next(iter(fields.known)), 1),)))
    assert len(fields.known) == REGISTERS_MAX and len(fields.evicted) == EVICTED_MAX


def test_a_full_group_fits_into_one_snapshot() -> None:
    marks, key = (ChangeId(INT_MAX, bytes(8)),) * CHANGE_IDS_MAX, bytes(32)
    value = encode("x" * (VALUE_BYTES_MAX - 3))
    state = State()
    for number in range(CLAIMS_MAX):
        lot = number.to_bytes(16, "big")
        state.holdings.held[lot] = ExclusiveClaim(lot, NODE, INT_MAX, key, NODE, INT_MAX)
    for number in range(REGISTERS_MAX):
        node, name = number.to_bytes(16, "big"), b"n" * NAME_BYTES_MAX
        ask = ChangeRequest(INT_MAX, LOT, node, 0, name, INT_MAX, value)
        state.registers.known[key_of(ask)] = Register(INT_MAX, key, ask, marks)
    for number in range(HANDOVERS_MAX):
        lot = b"left" + number.to_bytes(12, "big")
        keys = tuple(bytes([n]) * 32 for n in range(VOTERS_MAX))
        state.holdings.handovers[lot] = Handover(lot, INT_MAX, keys)
    state.registers.evicted = {n.to_bytes(16, "big"): INT_MAX for n in range(EVICTED_MAX)}
    data = state.encode()
    assert len(data) < FIELD_BYTES_MAX and State.decode(data) == state


@given(st.lists(st.tuples(st.sampled_from("abc"), st.integers(0, 4), st.integers(0, 6))))
def test_all_voters_reach_the_same_state(asked: list[tuple[str, int, int]]) -> None:
    one, other = State(), State()
    for index, (who, number, after) in enumerate(asked, 1):
        wanted = change(who, number, after)
        command = command_of(wanted)
        came, same = one.apply(index, command), other.apply(index, command)
        assert (came is None) == (same is None)
        if isinstance(came, Certifiable) and isinstance(same, Certifiable):
            assert (came.signed, came.holder) == (same.signed, same.holder)
        other = State.decode(other.encode())
    assert one == other


def test_invalid_field_value_is_ignored() -> None:
    state = State()
    assert state.apply(1, command_of(change("a", 1, 0, "x" * VALUE_BYTES_MAX))) is None
    bad = Change(b"a" * 32, ChangeRequest(1, LOT, NODE, 0, b"\xff", 0, encode("x")), is_last=True)
    assert state.apply(2, command_of(bad)) is None
    assert state.apply(3, b"\xc1") is None and state == State()
