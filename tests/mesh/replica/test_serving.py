"""What a replica serves to its peers, read by read; never more than the required set."""

from __future__ import annotations

import pytest

from capability.entry import LANE_AUTHORITY, LANE_DATA, Entry, decode_entry
from capability.frontier import FrontierRow
from mesh.replica.serving import Serving
from tests.mesh.replica.raw_writer import put, raw_writer
from tests.mesh.replica.scenario import Scenario

ALL = 1 << 20


@pytest.fixture
def scenario() -> Scenario:
    return Scenario()


def port(scenario: Scenario) -> Serving:
    return scenario.node.replica.port


def write(scenario: Scenario, count: int) -> list[Entry]:
    entries = [scenario.bob.data(put(scenario.task, "f", at)) for at in range(count)]
    scenario.node.receive(entries)
    return [scenario.first, *entries]


def fork(scenario: Scenario) -> tuple[list[Entry], list[Entry]]:
    """Fork Bob's log after its first entry; the first branch returned is the main chain."""
    twin = scenario.bob.twin()
    main = [scenario.bob.data(put(scenario.task, "f", at)) for at in range(3)]
    branch = [twin.data(put(scenario.task, "g", at)) for at in range(2)]
    scenario.node.receive([*main, *branch])
    return main, branch


def row(entry: Entry, proof: bytes = b"") -> FrontierRow:
    header = entry.header
    return FrontierRow(header.author, header.lane, header.seq, entry.id, proof)


# Rows.


def test_rows_are_listed_by_log_and_author(scenario: Scenario) -> None:
    grant = next(e for e in scenario.node.log() if e.header.seq == 2)
    assert port(scenario).rows(LANE_AUTHORITY) == [row(grant)]
    assert port(scenario).rows(LANE_DATA) == [row(scenario.first)]
    assert port(scenario).row(scenario.bob.author, LANE_DATA) == row(scenario.first)
    nothing = FrontierRow(scenario.bob.author, LANE_AUTHORITY, 0, scenario.mesh.id, b"")
    assert port(scenario).row(scenario.bob.author, LANE_AUTHORITY) == nothing


def test_changed_rows_are_listed_by_log_first(scenario: Scenario) -> None:
    since = port(scenario).version
    carol, dave = raw_writer(scenario.mesh, "carol"), raw_writer(scenario.mesh, "dave")
    grants = [scenario.root.grant(carol), scenario.root.grant(dave)]
    data = [writer.data(put(scenario.task, "f", 1)) for writer in (dave, carol)]
    scenario.node.receive([*grants, *data])
    by_author = sorted(data, key=lambda entry: entry.header.author)
    assert port(scenario).rows_since(since) == [row(grants[1]), *map(row, by_author)]
    assert port(scenario).rows_since(port(scenario).version) == []


def test_heads_cover_all_stored_entries(scenario: Scenario) -> None:
    fork(scenario)
    assert port(scenario).own_heads(scenario.bob.author) == (0, 4)
    assert port(scenario).own_heads(scenario.root.author) == (2, 0)


# Entries.


def test_range_is_truncated_to_the_required_set(scenario: Scenario) -> None:
    entries = write(scenario, 4)
    author = scenario.bob.author

    def read(first: int, last: int, bytes_max: int = ALL) -> list[Entry]:
        served = port(scenario).read_range(author, LANE_DATA, first, last, bytes_max)
        return list(map(decode_entry, served))

    assert read(1, 5) == read(0, 99) == entries
    assert read(2, 3) == entries[1:3]
    assert read(5, 5) == entries[4:]
    assert read(6, 9) == read(4, 3) == []
    size = len(entries[0].encode()) + len(entries[1].encode())
    assert read(1, 5, size) == entries[:2]
    assert read(1, 5, size - 1) == entries[:1]
    # At least one entry is returned, or a large one could never be fetched.
    assert read(1, 5, 1) == entries[:1]
    assert port(scenario).read_range(b"?" * 32, LANE_DATA, 1, 9, ALL) == []


def test_range_has_its_own_limit(scenario: Scenario, monkeypatch: pytest.MonkeyPatch) -> None:
    entries = write(scenario, 4)
    monkeypatch.setattr("mesh.replica.serving._ENTRIES_AT_ONCE_MAX", 2)
    served = port(scenario).read_range(scenario.bob.author, LANE_DATA, 2, 5, ALL)
    assert served == [entry.encode() for entry in entries[1:3]]


def test_forked_log_serves_the_winning_branch(scenario: Scenario) -> None:
    main, branch = fork(scenario)
    author = scenario.bob.author
    first = scenario.first.encode()
    assert port(scenario).read_range(author, LANE_DATA, 1, 9, ALL) == [first]
    scenario.node.receive([scenario.root.pin(branch[1])])
    assert port(scenario).read_range(author, LANE_DATA, 1, 9, ALL) == [
        first,
        *(entry.encode() for entry in branch),
    ]
    assert port(scenario).header_at(author, LANE_DATA, 3) == branch[1].signed_header
    assert port(scenario).header_at(author, LANE_DATA, 4) == main[2].signed_header
    assert port(scenario).header_at(author, LANE_DATA, 5) is None
    assert port(scenario).header_at(author, LANE_DATA, 0) is None
    assert port(scenario).heads_of(author) == (None, branch[1].signed_header)


class CountingBranches(dict[bytes, tuple[int, bytes, int, bytes]]):
    """The entries outside a log's main chain; counts their lookups."""

    count = 0

    def __getitem__(self, entry_id: bytes) -> tuple[int, bytes, int, bytes]:
        self.count += 1
        return super().__getitem__(entry_id)


def test_a_header_of_a_long_branch_does_not_walk_it(scenario: Scenario) -> None:
    """A peer that fetches a day-long branch requests all its headers, sixteen at a time."""
    twin = scenario.bob.twin()
    main = [scenario.bob.data(put(scenario.task, "f", 0))]
    branch = [twin.data(put(scenario.task, "g", at)) for at in range(50)]
    scenario.node.receive([*main, *branch, scenario.root.pin(branch[-1])])
    author = scenario.bob.author
    lane = scenario.node.replica.entry_store.ledger.lane(author, LANE_DATA)
    assert lane is not None
    lane.branches = walked = CountingBranches(lane.branches)
    for entry in branch:
        served = port(scenario).header_at(author, LANE_DATA, entry.header.seq)
        assert served == entry.signed_header
    assert walked.count <= len(branch)


def test_entries_are_served_by_id_in_request_order(scenario: Scenario) -> None:
    entries = write(scenario, 3)
    ids = [entries[2].id, b"?" * 32, entries[0].id, entries[1].id]
    expected = [entries[at].encode() for at in (2, 0, 1)]
    assert port(scenario).entries_by_id(ids, ALL) == expected
    size = len(expected[0]) + len(expected[1])
    assert port(scenario).entries_by_id(ids, size) == expected[:2]
    assert port(scenario).entries_by_id(ids, size - 1) == expected[:1]
    assert port(scenario).entries_by_id(ids, 1) == expected[:1]


# Forks.


def test_fork_proof_has_both_headers_whether_stored_or_not(scenario: Scenario) -> None:
    author = scenario.bob.author
    assert port(scenario).fork_proof(author, LANE_DATA) is None
    assert port(scenario).fork_proof(b"?" * 32, LANE_DATA) is None
    headers = [
        scenario.bob.twin().data(put(scenario.task, "f", at)).signed_header for at in range(2)
    ]
    headers.sort(key=lambda half: half.id)
    _, effects, _ = scenario.node.replica.receive_proof(headers[0], headers[1], scenario.node.now)
    scenario.node.run(effects)
    assert port(scenario).fork_proof(author, LANE_DATA) == tuple(headers)
    assert port(scenario).signed_header(author, LANE_DATA, headers[1].id) == headers[1]
    assert port(scenario).signed_header(author, LANE_DATA, b"?" * 32) is None
    assert port(scenario).signed_header(b"?" * 32, LANE_DATA, b"?" * 32) is None


def test_entry_lookup_covers_every_branch(scenario: Scenario) -> None:
    main, branch = fork(scenario)
    author = scenario.bob.author
    for entry in (scenario.first, *main, *branch):
        assert port(scenario).holds(author, LANE_DATA, entry.header.seq, entry.id)
        assert not port(scenario).holds(author, LANE_DATA, entry.header.seq + 1, entry.id)
    assert port(scenario).holds(author, LANE_DATA, 0, scenario.mesh.id)
    assert not port(scenario).holds(author, LANE_DATA, 0, scenario.first.id)
    assert not port(scenario).holds(b"?" * 32, LANE_DATA, 1, scenario.first.id)


def test_missing_pinned_tip_is_awaited_and_expected(scenario: Scenario) -> None:
    _, branch = fork(scenario)
    twin = scenario.bob.twin()
    twin.tips[LANE_DATA] = (3, branch[1].id, branch[1].header.hlc)
    tip = twin.data(put(scenario.task, "g", "tip"))
    assert not port(scenario).awaits(row(tip))
    scenario.node.receive([scenario.root.pin(tip)])
    assert port(scenario).awaits(row(tip))
    assert not port(scenario).awaits(row(branch[1]))
    port(scenario).expect([tip.id])
    assert list(scenario.node.replica.entry_store.expected) == [tip.id]
    scenario.node.receive([tip])
    assert not port(scenario).awaits(row(tip))


# Chains.


def test_a_chain_leads_from_the_genesis_through_each_link(scenario: Scenario) -> None:
    carol = raw_writer(scenario.mesh, "carol")
    link = scenario.bob.grant(carol)
    scenario.node.receive([link])
    member = next(e for e in scenario.node.log() if e.id == scenario.bob.leaf)
    genesis = scenario.mesh.genesis.encode()
    assert port(scenario).chain_of(link.id) == (genesis, member.encode(), link.encode())
    assert port(scenario).chain_of(member.id) == (genesis, member.encode())
    assert port(scenario).chain_of(b"") == (genesis,)
    assert port(scenario).chain_of(b"?" * 32) == ()


def test_log_without_a_cutoff_stays_open(scenario: Scenario) -> None:
    assert port(scenario).end(scenario.bob.author, LANE_DATA) is None
