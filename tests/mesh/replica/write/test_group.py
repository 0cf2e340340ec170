"""The open batch and the entry table: what may join an entry, and references between entries."""

from __future__ import annotations

import pytest
from attrs import evolve

from capability.authority import root_authority
from capability.data_body import decode_data
from capability.entry import KIND_DATA, KIND_GRANT, LANE_AUTHORITY, LANE_DATA, Header
from capability.ids import ZERO_ID
from capability.limits import REFS_MAX
from capability.verdict import Verdict
from crdt.cells import dot
from mesh.core.limits import GROUP_BYTES_MAX, GROUP_OPS_MAX
from mesh.replica.state.entry_index import EntryTable
from mesh.replica.state.event_drafts import EntryInfo
from mesh.replica.write.group import Group
from tests.mesh.replica.raw_writer import put
from tests.mesh.replica.scenario import Scenario

NODE = b"n" * 16
ROOT = root_authority(b"m" * 32)


def header(author: bytes, lane: int, seq: int, *, hlc: int = 5, leaf: bytes = b"") -> Header:
    kind = KIND_DATA if lane == LANE_DATA else KIND_GRANT
    return Header(author, lane, seq, ZERO_ID, hlc, kind, leaf, 0, ZERO_ID)


@pytest.fixture
def table() -> EntryTable:
    table = EntryTable()
    for number in range(1, 4):
        table.append(bytes([number]) * 32, header(b"a" * 32, LANE_DATA, number))
    return table


def group_of(table: EntryTable) -> Group:
    n = table.append(b"", header(b"a" * 32, LANE_DATA, 4))
    return Group(EntryInfo(n, b"", b"a" * 32, 4, 9, b""), b"s" * 16, ROOT, table)


def test_batch_accepts_writes_of_its_leaf_and_session_within_limits(table: EntryTable) -> None:
    group = group_of(table)
    session = b"s" * 16
    assert group.fits(ROOT, session, GROUP_OPS_MAX, GROUP_BYTES_MAX)
    assert not group.fits(ROOT, session, GROUP_OPS_MAX + 1, 0)
    assert not group.fits(ROOT, session, 1, GROUP_BYTES_MAX + 1)
    assert not group.fits(ROOT, b"", 1, 1)
    assert not group.fits(evolve(ROOT, leaf=b"l" * 32), session, 1, 1)
    group.ops.append(put(NODE, "f", 1))
    group.size = 7
    assert group.fits(ROOT, session, GROUP_OPS_MAX - 1, GROUP_BYTES_MAX - 7)
    assert not group.fits(ROOT, session, GROUP_OPS_MAX, 1)
    assert not group.fits(ROOT, session, 1, GROUP_BYTES_MAX - 6)
    group.refs += [b""] * (REFS_MAX // 2 - 1)
    assert group.fits(ROOT, session, 1, 1)
    group.refs.append(b"")
    assert not group.fits(ROOT, session, 1, 1)


def test_reference_table_grows_as_dots_are_cited(table: EntryTable) -> None:
    group = group_of(table)
    assert group.cite([]) == ()
    assert group.cite([dot(3, 1), dot(1, 2), dot(group.facts.n, 0)]) == ((0, 0), (1, 1), (2, 2))
    assert group.cite([dot(1, 7), dot(2, 0), dot(3, 0)]) == ((1, 0), (2, 7), (3, 0))
    assert group.refs == [b"\3" * 32, b"\1" * 32, b"\2" * 32]
    group.ops.append(put(NODE, "f", 1))
    body, touched = group.body()
    data = decode_data(body)
    assert (data.refs, data.session, touched) == (tuple(group.refs), b"s" * 16, (NODE,))
    assert len(data.ops) == 1


def test_table_reflects_the_appended_entry(table: EntryTable) -> None:
    grant = header(b"b" * 32, LANE_AUTHORITY, 8, hlc=6, leaf=b"l" * 32)
    n = table.append(b"i" * 32, grant)
    assert n == table.last == 4
    assert table.header_facts(n) == (b"b" * 32, LANE_AUTHORITY, 8, 6, b"l" * 32)
    assert table.header(n) == grant
    assert table.header(1) == header(b"a" * 32, LANE_DATA, 1)
    assert table.order(n) == (b"b" * 32, 8, b"i" * 32)
    assert table.number[b"i" * 32] == n
    assert table.citing(b"") == [1, 2, 3]
    assert table.citing(b"l" * 32) == [4]
    assert table.dot_id(dot(n, 258)) == b"i" * 32 + b"\1\2"
    assert EntryTable().last == 0


def test_valid_unparked_entry_is_applied(table: EntryTable) -> None:
    assert not table.should_apply(1)
    assert table.required[1] == 1
    table.verdicts[1] = Verdict.COUNTS
    assert table.should_apply(1)
    table.parked.add(1)
    assert not table.should_apply(1)


def test_open_entry_gets_its_id_once() -> None:
    entry = Scenario().first
    table = EntryTable()
    n = table.append(b"", entry.header)
    assert table.number == {}
    table.set_id(n, entry)
    assert (table.ids[n], table.number) == (entry.id, {entry.id: n})
    with pytest.raises(AssertionError, match="already has an id"):
        table.set_id(n, entry)
