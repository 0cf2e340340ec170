"""Fetching pinned branches from untrusted peers, and authors temporarily voided by a fork."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from capability import permissions
from capability.entry import LANE_AUTHORITY, LANE_DATA, Entry, SignedHeader
from mesh.core.limits import EXPECTED_MAX
from mesh.gossip.bisect import SearchFailed
from mesh.gossip.branch import BranchFetch
from mesh.gossip.limits import HEADERS_MAX
from tests.mesh.forks.network import HOSTS, ForkNetwork, required
from tests.mesh.forks.scenes import one_forker
from tests.mesh.gossip.replicas import MESH, chain, name
from tests.mesh.replica.raw_writer import put, raw_writer

AUTHOR = name("author")


def holds_nothing(seq: int, entry_id: bytes) -> bool:
    return seq == 0 and entry_id == MESH


def start_fetch(entries: Sequence[Entry]) -> tuple[BranchFetch, list[SignedHeader | None]]:
    """Start fetching the whole chain; return the fetch and an honest peer's first response."""
    fetch = BranchFetch((LANE_DATA, AUTHOR), len(entries), entries[-1].id, until_ms=0)
    return fetch, [entries[seq - 1].signed_header for seq in fetch.next_request(1)]


@pytest.mark.parametrize("longer", [0, 1])
def test_branch_of_one_request_and_of_one_header_more(longer: int) -> None:
    entries = chain(AUTHOR, HEADERS_MAX + longer)
    fetch, headers = start_fetch(entries)
    assert fetch.on_headers(headers, holds_nothing) is None
    assert fetch.is_walk_complete is not bool(longer)
    if longer:
        assert fetch.next_request(2) == (1,)
        assert fetch.on_headers([entries[0].signed_header], holds_nothing) is None
        assert fetch.is_walk_complete
    assert fetch.missing(holds_nothing) == tuple(entry.id for entry in entries)


@pytest.mark.parametrize("falsification", ["none", "fewer", "more", "of another branch", "shifted"])
def test_peer_that_does_not_serve_the_branch_is_not_trusted(falsification: str) -> None:
    entries = chain(AUTHOR, HEADERS_MAX)
    fetch, headers = start_fetch(entries)
    other = chain(AUTHOR, HEADERS_MAX, mark=b"y")
    responses: dict[str, list[SignedHeader | None]] = {
        "none": [None] * len(headers),
        "fewer": headers[1:],
        "more": [*headers, headers[-1]],
        "of another branch": [other[0].signed_header, *headers[1:]],
        "shifted": [*headers[1:], headers[0]],
    }
    assert isinstance(fetch.on_headers(responses[falsification], holds_nothing), SearchFailed)
    assert not fetch.is_walk_complete


def test_branch_without_an_origin_ends_the_search() -> None:
    fetch, headers = start_fetch(chain(AUTHOR, HEADERS_MAX))
    failed = fetch.on_headers(headers, lambda *_: False)
    assert failed == SearchFailed("the branch has no valid start")


@given(length=st.integers(1, 40), ids_max=st.integers(1, 20))
def test_long_branch_is_fetched_completely_with_bounded_ids(length: int, ids_max: int) -> None:
    entries = chain(AUTHOR, length)
    stored = {(0, MESH)}

    def holds(*at: object) -> bool:
        return at in stored

    with mock.patch("mesh.gossip.branch.BRANCH_IDS_MAX", ids_max):
        for _ in range(-(-length // ids_max)):
            fetch, headers = start_fetch(entries)
            while not fetch.is_walk_complete:
                assert fetch.on_headers(headers, holds) is None
                assert len(fetch.ids) <= ids_max
                headers = [entries[seq - 1].signed_header for seq in fetch.next_request(2)]
            ids = fetch.missing(holds)
            low = len(stored)
            assert ids == tuple(entry.id for entry in entries[low - 1 : low - 1 + ids_max])
            stored.update((low + at, entry_id) for at, entry_id in enumerate(ids))
            assert fetch.missing(holds) == ()
    assert len(stored) == length + 1


def test_a_long_pinned_branch_comes_in_parts() -> None:
    by = one_forker()
    left, right = by.branch("x", 9), by.branch("y", 3)
    network = ForkNetwork(by.mesh, by.base)
    network.inject("ann", [*left, by.root.pin(left[-1])])
    network.inject("bob", right)
    with mock.patch("mesh.gossip.branch.BRANCH_IDS_MAX", 2):
        network.exchange()
    assert {entry.id for entry in left} <= required(network.hosts["bob"])
    network.check_against_oracle()


@pytest.mark.parametrize("beyond", [0, 1])
def test_expected_entries_are_limited(beyond: int) -> None:
    by = one_forker()
    entry_store = ForkNetwork(by.mesh, by.base).hosts["ann"].engine.replica.entry_store
    ids = [number.to_bytes(32, "big") for number in range(EXPECTED_MAX + beyond)]
    entry_store.expect(ids)
    assert list(entry_store.expected) == ids[beyond:]
    entry_store.expect(ids[beyond : beyond + 1])
    assert next(iter(entry_store.expected)) == ids[beyond + 1]


def test_author_voided_by_a_fork_is_served_by_id_and_restored() -> None:
    by = one_forker()
    gus = raw_writer(by.mesh, "gus")
    twin = by.mal.twin()
    granted = [by.mal.grant(gus, perms=permissions.MEMBER)]
    entries = [gus.data(put(by.node, "b", number)) for number in range(3)]
    rival = [twin.pin(by.base[0])]
    network = ForkNetwork(by.mesh, by.base, HOSTS)
    network.inject("ann", [*granted, *entries])
    network.inject("bob", granted)
    before = network.hosts["ann"].engine.replica.state_hash()
    network.inject("ann", rival)
    ann = network.hosts["ann"].engine.replica
    assert not ann.entry_store.ledger.introduced(gus.author)
    assert ann.port.row(gus.author, LANE_DATA).seq == 0
    assert len(ann.port.entries_by_id([entry.id for entry in entries], 1 << 20)) == len(entries)
    network.exchange()
    assert network.hosts["cec"].engine.replica.port.row(gus.author, LANE_DATA).seq == 0
    network.restart("ann", with_snapshot=True)
    network.inject("cec", [by.root.pin(granted[0])])
    network.exchange()
    for host in network.hosts.values():
        assert {entry.id for entry in entries} <= required(host)
        assert host.engine.replica.port.row(by.mal.author, LANE_AUTHORITY).head == granted[0].id
        assert host.engine.replica.state_hash() == before
    network.check_against_oracle()


def test_buffered_entries_of_an_author_introduced_by_a_proof_are_admitted() -> None:
    by = one_forker()
    ian, jan = raw_writer(by.mesh, "ian"), raw_writer(by.mesh, "jan")
    base = [*by.base, by.root.grant(ian), by.root.grant(jan)]
    # Both have issued grants to Mal, who forks; each pins a different branch.
    gus, leaves = raw_writer(by.mesh, "gus"), [ian.grant(by.mal), jan.grant(by.mal)]
    twin, other = by.mal.twin(), by.mal.twin()
    twin.leaf, other.leaf = (leaf.id for leaf in leaves)
    left, right = twin.grant(raw_writer(by.mesh, "hal")), other.grant(gus)
    rival = ian.twin().grant(raw_writer(by.mesh, "kim"))
    jans_pin, stamp = jan.pin(right), ian.tips[LANE_AUTHORITY][2]
    tries = (ian.twin().pin(left, hlc=stamp + at) for at in count(1))
    # Of two pins of equal rank, the one with the lesser id wins.
    ians_pin = next(pin for pin in tries if pin.id < jans_pin.id)
    network = ForkNetwork(by.mesh, [*base, *leaves, left, right, ians_pin, jans_pin])
    entries = [gus.data(put(by.node, "b", number)) for number in range(2)]
    ann = network.hosts["ann"].engine.replica
    network.inject("ann", entries[:1])
    assert not ann.entry_store.ledger.introduced(gus.author)
    proof = (ians_pin.signed_header, rival.signed_header)
    network.inject("ann", [proof])
    assert ann.entry_store.ledger.introduced(gus.author)
    network.inject("bob", [proof, *entries])
    network.exchange()
    assert {entry.id for entry in entries} <= required(network.hosts["ann"])
    network.check_against_oracle()
