"""Packed rows of events and numbers round-trip."""

from __future__ import annotations

import zlib
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdt.codec import Value, encode
from crdt.errors import CodecError
from mesh.core.compression import compress, decompress
from mesh.core.events import Event
from mesh.storage.packing import (
    EVENTS_PER_ROW,
    pack_events,
    pack_numbers,
    unpack_events,
    unpack_numbers,
)

VALUES = st.sampled_from([1, True, 0, False, "a", b"", None, (1,), (True,), ("status",)])


@pytest.mark.full
@given(
    st.integers(1, 2**40),
    st.lists(st.tuples(st.integers(1, 3), st.sampled_from("ab"), VALUES), max_size=9),
    st.sampled_from([1, EVENTS_PER_ROW]),
)
def test_events_round_trip(
    first: int, templates: list[tuple[int, str, object]], times: int
) -> None:
    events = [
        Event(first + i, hlc, kind, bytes([i % 7]) * 16, b"a" * 32, b"", data)
        for i, (hlc, kind, data) in enumerate(templates * times)
    ]
    rows = pack_events(events)
    unpacked = [event for start, _, data in rows for event in unpack_events(start, data)]
    assert unpacked == events
    # 1 == True, so the types are compared too.
    assert [repr(event) for event in unpacked] == [repr(event) for event in events]
    assert [last for _, last, _ in rows] == [
        e.cursor for e in events[EVENTS_PER_ROW - 1 :: EVENTS_PER_ROW]
    ] + ([events[-1].cursor] if len(events) % EVENTS_PER_ROW else [])


@given(st.lists(st.integers(2**40, 2**40 + 2**32 - 1), min_size=1, unique=True).map(sorted))
def test_numbers_round_trip(numbers: list[int]) -> None:
    assert unpack_numbers(numbers[0], pack_numbers(numbers)) == numbers


ONE = ((1,), (1,))
NODES = (b"n" * 16,)


@pytest.mark.parametrize(
    "row",
    [
        7,
        None,
        (ONE, ONE),
        (ONE, ONE, NODES, ONE, ONE),
        (ONE, ONE, NODES, ONE, ONE, ONE, ONE),
        (((1,), (2,)), ONE, NODES, ONE, ONE, ONE),
        (ONE, ONE, NODES * 2, ONE, ONE, ONE),
        (((1,), (2**63 - 1,)), ONE, NODES, ONE, ONE, ONE),
        (((1,), ("a",)), ONE, NODES, ONE, ONE, ONE),
        (((1,),), ONE, NODES, ONE, ONE, ONE),
        (7, ONE, NODES, ONE, ONE, ONE),
    ],
    ids=repr,
)
def test_invalid_event_row_is_refused_with_its_first_cursor(row: Value) -> None:
    with pytest.raises(CodecError, match=r"^the stored events from number 41 on are malformed: "):
        unpack_events(41, encode(row))


@pytest.mark.parametrize("size", [1, 2, 3, 5, 7])
def test_truncated_number_is_refused(size: int) -> None:
    with pytest.raises(ValueError, match=f"{size} bytes are not a valid list of four-byte numbers"):
        unpack_numbers(1, bytes(size))


@given(st.binary(max_size=300), st.integers(1, 500))
def test_compressed_data_round_trips(data: bytes, times: int) -> None:
    data = encode((data * times,))
    assert decompress(compress(data)) == data


def test_hashes_are_left_as_they_are_and_the_rest_is_packed() -> None:
    random = Random(1)
    words = [b"%d words " % number for number in range(20_000)]
    data = b"".join(words) + random.randbytes(300_000) + b"".join(words)
    packed = compress(data)
    assert decompress(packed) == data
    assert len(packed) < 460_000


def test_decompression_bomb_is_refused() -> None:
    with pytest.raises(CodecError, match="beyond the limit"):
        decompress(zlib.compress(bytes(10_000_000)))
    small = zlib.compress(bytes(60_000))
    bomb = b"\x01" + (b"\x01" + len(small).to_bytes(8, "big") + small) * 1_000
    with pytest.raises(CodecError, match="beyond the limit"):
        decompress(bomb)
    runs = compress(b"".join(b"%d words " % number for number in range(10_000)))
    for bad in (runs[:-1], runs[:1] + b"\x02" + runs[2:], runs[:8] + b"\xff" + runs[9:]):
        with pytest.raises(CodecError):
            decompress(bad)
    good = compress(encode((b"a" * 1_000,)))
    for bad in (good[:-1], good[:9] + b"\xff" + good[10:]):
        with pytest.raises(CodecError):
            decompress(bad)
