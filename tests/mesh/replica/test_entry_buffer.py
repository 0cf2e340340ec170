"""Pending buffers: limits, and fair eviction between authors."""

from __future__ import annotations

from random import Random

import pytest

from capability.entry import Entry
from capability.keys import SeedSigner
from capability.ops import Op
from mesh.replica.entry_buffer import EntryBuffer
from tests.mesh.replica.raw_writer import RawWriter, put, raw_writer
from tests.mesh.replica.world import new_mesh, seed

MESH = new_mesh()
NODE = bytes(16)


def entries_by(name: str, count: int, size: int = 1) -> list[Entry]:
    by = raw_writer(MESH, name)
    return [by.data(_op(size)) for _ in range(count)]


def _op(size: int) -> Op:
    return put(NODE, "f", "x" * size)


def test_eviction_starts_one_entry_over_the_limit() -> None:
    buffer = EntryBuffer(3, 1 << 20)
    entries = entries_by("mal", 4)
    for entry in entries[:3]:
        assert buffer.put(entry)
    assert (len(buffer), buffer.evicted) == (3, 0)
    assert not buffer.put(entries[0])
    assert buffer.put(entries[3])
    assert (list(buffer.entries), buffer.evicted) == ([e.id for e in entries[1:]], 1)


@pytest.mark.parametrize("size", [1, 4_000])
def test_a_flood_of_one_author_evicts_nobody_else(size: int) -> None:
    buffer = EntryBuffer(50, 100_000)
    others = [entries_by(name, 1)[0] for name in ("ann", "bob", "cec")]
    for entry in others:
        buffer.put(entry)
    for entry in entries_by("mal", 200, size):
        buffer.put(entry)
        assert len(buffer) <= buffer.entries_max and buffer.size <= buffer.bytes_max
    assert buffer.evicted > 100
    assert all(entry.id in buffer.entries for entry in others)


def test_many_keys_evict_at_most_one_entry_each_from_a_light_author() -> None:
    """Each attacker key costs a grant, and an author with one entry fares no worse than they."""
    buffer = EntryBuffer(20, 1 << 20)
    honest = entries_by("ann", 1)[0]
    buffer.put(honest)
    for number in range(19):
        for entry in entries_by(f"sybil {number}", 3):
            buffer.put(entry)
    assert honest.id in buffer.entries
    assert max(len(buffer.of_author(e.header.author)) for e in buffer.entries.values()) <= 2


def test_pending_entries_are_listed_by_log_and_position() -> None:
    buffer = EntryBuffer(20, 1 << 20)
    by = raw_writer(MESH, "ann")
    twin = by.twin()
    first, second = by.data(_op(1)), by.data(_op(1))
    rival = twin.data(_op(2))
    grant = by.grant(b"k" * 32)
    other = entries_by("bob", 1)[0]
    for entry in (second, first, other, rival, grant):
        buffer.put(entry)
    lanes = [(by.author, 0), (by.author, 1), (other.header.author, 1)]
    assert buffer.lanes() == sorted(lanes)
    assert buffer.lowest_seq(by.author, 1) == 1
    assert (buffer.lowest_seq(by.author, 2), buffer.lowest_seq(b"?" * 32, 1)) == (0, 0)
    assert buffer.at((by.author, 1), 1) == [first.id, rival.id]
    assert buffer.at((by.author, 1), 3) == buffer.at((b"?" * 32, 1), 1) == []
    assert buffer.of_author(by.author) == [grant.id, first.id, rival.id, second.id]
    for entry in (first, rival):
        assert buffer.take(entry.id) is entry
    assert (buffer.lowest_seq(by.author, 1), len(buffer)) == (2, 3)


@pytest.mark.parametrize("number", range(5))
def test_shares_match_the_pending_entries(number: int) -> None:
    random = Random(number)
    buffer = EntryBuffer(12, 6_000)
    writers = [RawWriter(SeedSigner(seed(name)), MESH) for name in "abcd"]
    for _ in range(200):
        if buffer.entries and random.randrange(3) == 0:
            buffer.take(random.choice(list(buffer.entries)))
        else:
            buffer.put(random.choice(writers).data(_op(random.choice((1, 900)))))
        assert buffer.size == sum(len(entry.body) for entry in buffer.entries.values())
        shares: dict[bytes, int] = {}
        for entry in buffer.entries.values():
            author = entry.header.author
            shares[author] = shares.get(author, 0) + max(len(entry.body), 500)
        assert buffer._charged == shares
        if shares:
            assert shares[buffer._largest_author()] == max(shares.values())
        assert len(buffer._greatest) <= 4 * len(buffer.entries) + 5
