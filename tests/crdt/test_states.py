"""The encoding of lattice states: it round-trips, is canonical, and rejects everything else."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdt import AWSet, CodecError, Counter, GMap, GSet, MVRegister, decode_state, encode_state
from crdt.codec import decode, encode
from tests.crdt.lattices import LATTICES, World
from tests.crdt.strategies import BOUNDED, histories

every_lattice = pytest.mark.parametrize("case", LATTICES, ids=lambda case: case.name)
JUNK = st.sampled_from([None, True, -1, 0, 1, 7, "x", b"", b"\x01", b"\xc1", (), ((),)])


@every_lattice
@BOUNDED
@given(data=st.data())
def test_states_round_trip_and_equal_ones_have_equal_bytes(case, data):
    world = World.after(case, data.draw(histories(case.operations)))
    first = world.states[0]
    for state in world.states + world.deltas:
        assert decode_state(encode_state(state), first) == state
        assert encode_state(state.join(first)) == encode_state(first.join(state))
        assert (encode_state(state) == encode_state(first)) == (state == first)


def damaged(value, data):
    """Replace, drop or repeat one part of a nested value."""
    if not isinstance(value, tuple) or not value:
        return data.draw(JUNK)
    at = data.draw(st.integers(0, len(value) - 1))
    kind = data.draw(st.sampled_from(["deeper"] * 6 + ["drop", "repeat"]))
    part = [damaged(value[at], data)] if kind == "deeper" else [value[at]] * 2 * (kind == "repeat")
    return (*value[:at], *part, *value[at + 1 :])


@pytest.mark.full
@every_lattice
@BOUNDED
@given(data=st.data())
def test_damaged_bytes_are_refused_or_are_a_lawful_state(case, data):
    state = World.after(case, data.draw(histories(case.operations))).states[0]
    kind, body = decode(encode_state(state), size_max=10**6)
    received = encode((kind, damaged(body, data)))
    try:
        other = decode_state(received, case.bottom)
    except CodecError:
        return
    case.read(other)
    assert encode_state(other) == received
    assert other.join(other) == other == other.join(case.bottom)
    assert other.join(state) == state.join(other) and other.leq(other.join(state))


def test_the_bytes_are_frozen():
    added = AWSet().add(replica=b"a", value=1)
    assert encode_state(added).hex() == "92a56177736574939192c401019192c40161019192c401610190"


def test_another_lattice_or_too_much_is_refused():
    with pytest.raises(CodecError, match="expected a state of counter"):
        decode_state(encode_state(MVRegister()), Counter())
    with pytest.raises(CodecError, match="gmap/gset"):
        decode_state(encode_state(GMap(AWSet())), GMap(GSet()))
    with pytest.raises(CodecError):
        decode_state(encode_state(GSet().add("long")), GSet(), size_max=8)
    with pytest.raises(CodecError, match="not a lattice"):
        encode_state({1})
