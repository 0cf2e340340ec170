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
from tests.mesh.replica.checks import observer, situation
from tests.mesh.replica.hand import hand, put
from tests.mesh.replica.stage import Stage
from tests.mesh.replica.state.test_compare import loaded

numbers = st.integers(0, 2**63 - 1)
names = st.sampled_from((b"", b"a" * 32, b"b" * 32))
rows = st.lists(st.tuples(names, st.integers(0, 1), numbers, numbers, names), min_size=1)


def page_of(facts: list[TableRow]) -> TablePage:
    return TablePage.of([at.to_bytes(32) for at in range(len(facts))], facts)


def facts_of(page: TablePage) -> list[TableRow]:
    each = enumerate(page.lanes)
    return [(page.author(at), lane, page.seq(at), page.hlc(at), page.leaf(at)) for at, lane in each]


@given(rows)
def test_page_round_trips(facts: list[TableRow]) -> None:
    page = TablePage.decode(page_of(facts).encode(), len(facts))
    assert facts_of(page) == facts
    assert page.id(len(facts) - 1) == (len(facts) - 1).to_bytes(32)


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
    with pytest.raises(ValueError, match="a missing name"):
        TablePage.decode(page.encode(), 1)


@pytest.fixture
def stage(monkeypatch: pytest.MonkeyPatch) -> Stage:
    """Two have written by turns, over many pages, and the node has started from its snapshot."""
    monkeypatch.setattr(paged_index, "PAGE_ENTRIES", 4)
    made = Stage()
    write(made, 30)
    made.node.run(made.node.replica.snapshot(least=1))
    made.node.reload()
    assert made.node.replica.table.past.count == made.node.store.last_n()
    return made


def write(stage: Stage, turns: int) -> None:
    both = (stage.root, stage.bob)
    stage.node.receive([by.data(put(stage.task, "f", i)) for i in range(turns) for by in both])


def from_log(stage: Stage) -> EntryStore:
    stage.node.store.commit([PutSnapshot(0, b"")])
    return loaded(stage.node)


def test_neither_a_start_nor_a_new_member_reads_pages_or_old_entries(
    stage: Stage, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("table_page", "entry", "glance"):
        monkeypatch.setattr(MemoryStore, name, lambda _, n: pytest.fail(f"{n} was read"))
    stage.node.reload()
    last = stage.node.replica.table.last
    stage.node.receive([stage.root.grant(hand(stage.mesh, "carol")), stage.root.grant(stage.bob)])
    assert stage.node.replica.table.last == last + 2


def test_a_full_page_is_written_once(stage: Stage) -> None:
    held = stage.node.replica.held
    full = held.table.last // 4
    assert dump(held, rules=1).pages == ()
    write(stage, 4)
    assert [number for number, _ in dump(held, rules=1).pages] == [full, full + 1]


def test_old_entries_are_found_by_id_position_grant_and_time(stage: Stage) -> None:
    write(stage, 3)
    held, log = stage.node.replica.held, list(enumerate(stage.node.log(), 1))
    assert held.table.number.get(log[8][1].id[16:] + log[9][1].id[:16]) is None
    for n, entry in log:
        header = entry.header
        lane = held.ledger.lane(header.author, header.lane)
        assert lane is not None and lane.at(header.seq) == entry.id
        assert lane.facts(header.seq) == (header.hlc, header.leaf)
        assert held.table.number[entry.id] == n
        assert held.table.citing(header.leaf) == [m for m, e in log if e.header.leaf == header.leaf]
        assert held.table.count_since(header.hlc) == sum(e.header.hlc >= header.hlc for _, e in log)


def test_repeated_misses_read_no_page_again(stage: Stage) -> None:
    table = stage.node.replica.table
    assert bytes(32) not in table.number
    table.past.opened.clear()
    assert not any(bytes((i,)) * 32 in table.number for i in range(3))
    assert not table.past.opened


def test_revocation_reaches_paged_entries(stage: Stage) -> None:
    node = stage.node
    last = node.log()[-1].header
    assert last.lane == LANE_DATA and last.leaf
    node.receive([stage.root.cut(last.leaf, ())])
    table, other = node.replica.table, observer(stage.mesh)
    assert sum(not table.counts(n) for n in table.citing(last.leaf)) >= 30
    other.receive(node.log()[1:])
    assert other.replica.state_hash() == node.replica.state_hash()
    running = situation(node)
    node.reload()
    assert situation(node) == running


@pytest.mark.parametrize("data", [b"", b"something else"])
def test_damaged_page_is_reported_and_rebuilt_from_the_log(stage: Stage, data: bytes) -> None:
    node = stage.node
    node.store.commit([evolve(dump(node.replica.held, rules=1), pages=((2, data),))])
    with pytest.raises(DamagedRecord, match="page 2 is not the one"):
        loaded(node).table.order(9)
    node.store.commit([dump(from_log(stage), rules=1)])
    assert loaded(node).table.ids[9] == node.log()[8].id


def test_page_cannot_move_an_entry_out_of_its_log(stage: Stage) -> None:
    old = stage.node.replica.table.past
    page = old.page(3)
    with pytest.raises(DamagedRecord, match="a duplicate name"):
        old.decode(3, evolve(page, names=[*page.names, page.names[-1]]).encode())
    page.lanes[2] ^= 1
    with pytest.raises(DamagedRecord, match="other lanes"):
        old.decode(3, page.encode())


def _hides_a_page(held: EntryStore) -> None:
    del held.table.past.contents.cited[held.table.leaves[held.table.last]][3]


def _shifts_a_lane(held: EntryStore) -> None:
    held.table.past.contents.starts[held.table.authors[1]][0][3] += 1


def _forges_an_act(held: EntryStore) -> None:
    held.kept[2] = evolve(held.kept[2], signature=bytes(64))


@pytest.mark.parametrize(
    ("lie", "found"),
    [(_hides_a_page, "which page"), (_shifts_a_lane, "which page"), (_forges_an_act, "the acts")],
)
def test_false_index_is_detected_against_the_log(
    stage: Stage, lie: Callable[[EntryStore], None], found: str
) -> None:
    held = stage.node.replica.held
    assert difference(loaded(stage.node), from_log(stage)) == ""
    lie(held)
    stage.node.store.commit([dump(held, rules=1)])
    assert found in difference(loaded(stage.node), from_log(stage))
