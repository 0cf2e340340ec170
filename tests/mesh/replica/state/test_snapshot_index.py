"""The on-disk entry index: what startup reads, and how a false index is handled."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from capability.entry import LANE_DATA
from crdt.errors import CodecError
from mesh.core.errors import DamagedRecord
from mesh.core.records import PutSnapshot
from mesh.replica.state import paged_index
from mesh.replica.state.compare import difference
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.index_page import TablePage, TableRow
from mesh.replica.state.snapshot import dump
from mesh.storage.memory import MemoryStore
from tests.mesh.replica.checks import observable_state, observer
from tests.mesh.replica.raw_writer import put, raw_writer
from tests.mesh.replica.scenario import Scenario
from tests.mesh.replica.state.loading import loaded

numbers = st.integers(0, 2**63 - 1)
names = st.sampled_from((b"", b"a" * 32, b"b" * 32))
rows = st.lists(st.tuples(names, st.integers(0, 1), numbers, numbers, names), min_size=1)


def page_of(facts: list[TableRow]) -> TablePage:
    return TablePage.of([at.to_bytes(32) for at in range(len(facts))], facts)


def facts_of(page: TablePage) -> list[TableRow]:
    lanes = enumerate(page.lanes)
    return [
        (page.author(at), lane, page.seq(at), page.hlc(at), page.leaf(at)) for at, lane in lanes
    ]


@given(rows)
def test_page_round_trips(facts: list[TableRow]) -> None:
    page = TablePage.decode(page_of(facts).encode(), len(facts))
    assert facts_of(page) == facts
    assert page.id(len(facts) - 1) == (len(facts) - 1).to_bytes(32)


@pytest.mark.full
@given(rows, st.integers(1, 120), st.binary(max_size=3))
def test_arbitrary_bytes_are_refused_or_decode_completely(
    facts: list[TableRow], at: int, new: bytes
) -> None:
    data = page_of(facts).encode()
    with suppress(CodecError, TypeError, ValueError):
        page = TablePage.decode(data[: -at - 1] + new + data[-at:], len(facts))
        assert len(facts_of(page)) == len(facts)


def test_entry_with_a_dangling_reference_is_refused() -> None:
    page = page_of([(b"a", 1, 1, 1, b"")])
    page.leaves[0] = 2
    with pytest.raises(ValueError, match="grant id that it does not list"):
        TablePage.decode(page.encode(), 1)


@pytest.fixture
def scenario(monkeypatch: pytest.MonkeyPatch) -> Scenario:
    """Two authors have alternated over many pages, and the node has restarted from a snapshot."""
    monkeypatch.setattr(paged_index, "PAGE_ENTRIES", 4)
    prepared = Scenario()
    write(prepared, 30)
    prepared.node.run(prepared.node.replica.snapshot(least=1))
    prepared.node.reload()
    assert prepared.node.replica.table.past.count == prepared.node.store.last_n()
    return prepared


def write(scenario: Scenario, rounds: int) -> None:
    both = (scenario.root, scenario.bob)
    scenario.node.receive(
        [by.data(put(scenario.task, "f", i)) for i in range(rounds) for by in both]
    )


def from_log(scenario: Scenario) -> EntryStore:
    scenario.node.store.commit([PutSnapshot(0, b"")])
    return loaded(scenario.node)


def test_neither_a_start_nor_a_new_member_reads_pages_or_old_entries(
    scenario: Scenario, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("table_page", "entry", "peek"):
        monkeypatch.setattr(MemoryStore, name, lambda _, n: pytest.fail(f"{n} was read"))
    scenario.node.reload()
    last = scenario.node.replica.table.last
    scenario.node.receive(
        [scenario.root.grant(raw_writer(scenario.mesh, "carol")), scenario.root.grant(scenario.bob)]
    )
    assert scenario.node.replica.table.last == last + 2


def test_a_full_page_is_written_once(scenario: Scenario) -> None:
    entry_store = scenario.node.replica.entry_store
    full = entry_store.table.last // 4
    assert dump(entry_store, rules=1).pages == ()
    write(scenario, 4)
    assert [number for number, _ in dump(entry_store, rules=1).pages] == [full, full + 1]


def test_old_entries_are_found_by_id_position_grant_and_time(scenario: Scenario) -> None:
    write(scenario, 3)
    entry_store, log = scenario.node.replica.entry_store, list(enumerate(scenario.node.log(), 1))
    assert entry_store.table.number.get(log[8][1].id[16:] + log[9][1].id[:16]) is None
    for n, entry in log:
        header = entry.header
        lane = entry_store.ledger.lane(header.author, header.lane)
        assert lane is not None and lane.at(header.seq) == entry.id
        assert lane.facts(header.seq) == (header.hlc, header.leaf)
        assert entry_store.table.number[entry.id] == n
        for digits in entry.id.hex()[:1], entry.id.hex()[:7], entry.id.hex()[2:10]:
            found = [m for m, e in log if e.id.hex().startswith(digits)]
            assert list(entry_store.table.starting_with(digits)) == found
        assert entry_store.table.citing(header.leaf) == [
            m for m, e in log if e.header.leaf == header.leaf
        ]
        assert entry_store.table.count_since(header.hlc) == sum(
            e.header.hlc >= header.hlc for _, e in log
        )


def test_repeated_misses_read_no_page_again(scenario: Scenario) -> None:
    table = scenario.node.replica.table
    assert bytes(32) not in table.number
    table.past.opened.clear()
    assert not any(bytes((i,)) * 32 in table.number for i in range(3))
    assert not table.past.opened


def test_revocation_reaches_paged_entries(scenario: Scenario) -> None:
    node = scenario.node
    last = node.log()[-1].header
    assert last.lane == LANE_DATA and last.leaf
    node.receive([scenario.root.cut(last.leaf, ())])
    table, other = node.replica.table, observer(scenario.mesh)
    assert sum(not table.should_apply(n) for n in table.citing(last.leaf)) >= 30
    other.receive(node.log()[1:])
    assert other.replica.state_hash() == node.replica.state_hash()
    running = observable_state(node)
    node.reload()
    assert observable_state(node) == running


@pytest.mark.parametrize("data", [b"", b"something else"])
def test_damaged_page_is_reported_and_rebuilt_from_the_log(scenario: Scenario, data: bytes) -> None:
    node = scenario.node
    node.store.commit([evolve(dump(node.replica.entry_store, rules=1), pages=((2, data),))])
    with pytest.raises(DamagedRecord, match="page 2 is missing or has a wrong checksum"):
        loaded(node).table.order(9)
    node.store.commit([dump(from_log(scenario), rules=1)])
    assert loaded(node).table.ids[9] == node.log()[8].id


def test_page_cannot_move_an_entry_out_of_its_log(scenario: Scenario) -> None:
    old = scenario.node.replica.table.past
    page = old.page(3)
    with pytest.raises(DamagedRecord, match="grant id twice"):
        old.decode(3, evolve(page, names=[*page.names, page.names[-1]]).encode())
    page.lanes[2] ^= 1
    with pytest.raises(DamagedRecord, match="about lanes"):
        old.decode(3, page.encode())


def _hides_a_page(entry_store: EntryStore) -> None:
    del entry_store.table.past.contents.cited[entry_store.table.leaves[entry_store.table.last]][3]


def _shifts_a_lane(entry_store: EntryStore) -> None:
    entry_store.table.past.contents.starts[entry_store.table.authors[1]][0][3] += 1


def _forges_a_grant(entry_store: EntryStore) -> None:
    entry_store.kept[2] = evolve(entry_store.kept[2], signature=bytes(64))


@pytest.mark.parametrize(
    ("falsify", "expected"),
    [
        (_hides_a_page, "page directory"),
        (_shifts_a_lane, "page directory"),
        (_forges_a_grant, "authority entries"),
    ],
)
def test_false_index_is_detected_against_the_log(
    scenario: Scenario, falsify: Callable[[EntryStore], None], expected: str
) -> None:
    entry_store = scenario.node.replica.entry_store
    assert difference(loaded(scenario.node), from_log(scenario)) == ""
    falsify(entry_store)
    scenario.node.store.commit([dump(entry_store, rules=1)])
    assert expected in difference(loaded(scenario.node), from_log(scenario))
