"""The record cache: packed records round-trip, and only unpacked ones are modified."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdt.cells import CounterCell, DotCell, RegisterCell
from crdt.tree import Move
from mesh.core.errors import DamagedRecord
from mesh.worknode.state import pages, record_cache
from mesh.worknode.state.record import (
    Creation,
    Worknode,
    is_created,
    pack_record,
    unpack_creates,
    unpack_record,
)
from mesh.worknode.state.record_cache import RecordCache

numbers = st.integers(0, 2**63 - 1)
values = (
    st.none() | st.booleans() | st.integers(-(2**62), 2**62) | st.text() | st.just((0, (2, b"")))
)
registers = st.builds(RegisterCell, numbers, numbers, values)
dots = st.dictionaries(numbers, st.tuples(numbers, values), max_size=3)
dot_cells = st.builds(
    DotCell, dots, st.none() | st.sets(st.binary(min_size=34, max_size=34), min_size=1, max_size=2)
)
counters = st.builds(CounterCell, st.integers(-(2**90), 2**90), numbers)
keys = st.tuples(st.integers(0, 6), st.text(max_size=5))
cells = st.one_of(
    *(
        st.dictionaries(keys.map(lambda key, kind=kind: (*key, kind)), strategy, max_size=3)
        for kind, strategy in (
            (3, registers),
            (4, dot_cells),
            (5, dot_cells),
            (7, counters),
            (8, dot_cells),
        )
    )
)
ids = st.binary(min_size=16, max_size=16)
moves = st.lists(
    st.builds(Move, st.tuples(numbers, ids, numbers, ids, numbers), ids, ids, ids), max_size=2
)
records = st.builds(
    Worknode,
    st.dictionaries(
        numbers, st.builds(Creation, st.text(), numbers, numbers, ids, numbers), max_size=2
    ),
    cells,
    moves.map(lambda listed: {move.key: move for move in listed}),
    st.tuples(numbers, numbers),
)


@given(records)
def test_record_round_trips(record: Worknode) -> None:
    packed = pack_record(record)
    assert unpack_record(packed) == record
    assert unpack_creates(packed) == record.creates
    assert is_created(packed[0]) == bool(record.creates)


def node(i: int) -> bytes:
    return i.to_bytes(16, "big")


def filled(count: int) -> RecordCache[Worknode]:
    cache = RecordCache(pack_record, unpack_record)
    for i in range(count):
        cache[node(i)] = Worknode(updated=(i, i))
    return cache


def test_oldest_records_are_packed_and_unpacked_ones_are_modified(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(record_cache, "HOT_MAX", 2)
    cache = filled(5)
    cache.cool()
    assert [cache.packed(node(i)) is not None for i in range(5)] == [True, True, True, False, False]
    warm = cache.warm(node(0))
    assert warm is not None
    warm.updated = (9, 9)
    cache.cool()
    cache.cool()
    assert {at: record.updated for at, record in cache.items()} == {
        node(i): (9, 9) if i == 0 else (i, i) for i in range(5)
    }
    assert len(cache) == 5
    assert node(3) in cache and node(7) not in cache
    assert cache.warm(node(7)) is None and cache.get(node(7)) is None


def test_earlier_reader_sees_a_change(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(record_cache, "HOT_MAX", 0)
    cache = filled(1)
    cache.cool()
    assert cache[node(0)].updated == (0, 0)
    cache[node(0)] = Worknode(updated=(1, 1))
    assert cache[node(0)].updated == (1, 1)
    cache.cool()
    assert cache[node(0)].updated == (1, 1)


def test_reads_open_pages_and_writes_rebuild_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(record_cache, "HOT_MAX", 0)
    monkeypatch.setattr(pages, "PAGE_RECORDS", 2)
    source = filled(5)
    source.cool()
    first = list(source.pages({node(0): b"leaf"}))
    assert [tuple(page.nodes) for page in first] == [
        (node(0), node(1)),
        (node(2), node(3)),
        (node(4),),
    ]
    assert first[0].leaves == b"leaf" + bytes(32)
    cache = RecordCache(pack_record, unpack_record)
    cache.restore(first)
    assert len(cache) == 5 and cache.mark(node(3)) == 0 and cache.mark(node(7)) is None
    assert cache[node(3)].updated == (3, 3)
    assert list(cache.pages({})) == first
    # One record is changed and one is new; only the pages that contain them are packed again.
    warm = cache.warm(node(2))
    assert warm is not None
    warm.updated = (9, 9)
    cache[node(8)] = Worknode(updated=(8, 8))
    assert sorted(cache.packed_matching(lambda _: True)) == [node(0), node(1), node(3), node(4)]
    second = list(cache.pages({}))
    assert second[:2] == [first[0], first[2]]
    assert [tuple(page.nodes) for page in second[2:]] == [(node(3),), (node(2), node(8))]
    again = RecordCache(pack_record, unpack_record)
    again.restore(second)
    assert dict(again) == dict(cache) and len(again) == 6


def test_snapshot_packs_changes_and_leaves_few_short_pages() -> None:
    cache, count = filled(0), 0
    for _ in range(20):
        before = {page for page in cache.pages({}) if page.is_full}
        for _ in range(pages.PAGE_RECORDS + 1):
            count += 1
            cache[node(count)] = Worknode(updated=(count, count))
        after = list(cache.pages({}))
        assert not cache.hot() and before <= set(after)
        assert sum(not page.is_full for page in after) <= record_cache._SHORT_PAGES_MAX + 1
    assert sorted(record.updated[0] for _, record in cache.items()) == list(range(1, count + 1))


def test_invalid_page_is_reported_with_the_requested_record() -> None:
    source = filled(2)
    (page,) = source.pages({})
    page.marks = b"\1\0"
    cache = RecordCache(pack_record, unpack_record)
    cache.restore([page])
    with pytest.raises(DamagedRecord, match=node(1).hex()):
        cache.get(node(1))
