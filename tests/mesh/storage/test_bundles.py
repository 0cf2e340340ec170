"""Bundles store old entries compactly and losslessly."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest

from capability.entry import Entry
from mesh.core.chunks import META_BACKFILL
from mesh.core.errors import StorageError
from mesh.core.records import PutEntry, PutLent, PutMeta
from mesh.storage import SqliteStore, transaction
from mesh.storage.bundles import BUNDLE_ENTRIES, Bundle, count_fitting, pack_entries, unpack_entries
from mesh.storage.salvage import salvage
from tests.mesh.replica.histories import history
from tests.mesh.storage.conformance import StoreContract, an_entry
from tests.mesh.storage.faults import fail_next_commit

__all__ = ["fail_next_commit"]

COUNT = 4 * BUNDLE_ENTRIES


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "mesh.db"


@pytest.fixture
def bundle_early(monkeypatch: pytest.MonkeyPatch) -> None:
    """Bundle all but the last few entries."""
    monkeypatch.setattr(transaction, "LOOSE_ENTRIES_MIN", 0)
    monkeypatch.setattr(transaction, "BUNDLE_ENTRIES", 2)


@pytest.fixture
def store(path: Path, bundle_early: None) -> Iterator[SqliteStore]:
    with SqliteStore(path) as store:
        yield store


class TestBundled(StoreContract):
    """Bundled entries satisfy the same contract as entries with their own rows."""

    # The database detects duplicates only among individual rows; the ledger covers older entries.
    test_same_entry_twice_is_an_internal_error_and_applies_nothing = None  # type: ignore[assignment]


@pytest.mark.parametrize("number", range(5))
def test_entries_of_all_kinds_round_trip(number: int) -> None:
    entries = [*dict.fromkeys(history(number).entries)]
    Random(number).shuffle(entries)
    assert unpack_entries(pack_entries(entries), len(entries)) == entries
    bundle = Bundle(pack_entries(entries), len(entries))
    previews = [bundle.peek(at) for at in range(len(bundle))]
    assert [(e.header.kind, e.body) for e in previews] == [(e.header.kind, e.body) for e in entries]


def test_bundle_size_is_limited() -> None:
    large = [an_entry(seq, b"x" * 250_000) for seq in range(1, 41)]
    assert count_fitting(large) == 16
    assert count_fitting(large[:3]) == 3
    for data in (b"", b"x" * 70, pack_entries(large[:2])[:-9]):
        with pytest.raises(ValueError, match=": "):
            unpack_entries(data, 2)


def _filled(path: Path) -> list[Entry]:
    entries = [an_entry(seq, b"some words %d" % seq) for seq in range(1, COUNT + 1)]
    with SqliteStore(path) as store:
        for at in range(0, COUNT, 100):
            numbered = enumerate(entries[at : at + 100], at + 1)
            store.commit([PutEntry(n, entry, (), own=False) for n, entry in numbered])
    return entries


def test_store_packs_old_entries_and_returns_them_all(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transaction, "LOOSE_ENTRIES_MIN", 100)
    entries = _filled(path)
    with SqliteStore(path) as store:
        rows = store._rows("SELECT count(*), sum(header = x'') FROM log")
        assert rows == [(COUNT - 3 * BUNDLE_ENTRIES + 3, 3)]
        assert [stored.entry for stored in store.entries()] == entries
        assert [stored.n for stored in store.entries(300)] == list(range(301, COUNT + 1))
        assert [store.entry(n) for n in (1, 256, 257, 769, COUNT)] == [
            entries[n - 1] for n in (1, 256, 257, 769, COUNT)
        ]
        assert store.entry(COUNT + 1) is None and store.check() == []
    # Salvage reads bundled entries too.
    assert salvage(path).entries == entries


def test_backfill_in_progress_does_not_pack_newer_entries(store: SqliteStore) -> None:
    entries = [an_entry(seq, b"some words %d" % seq) for seq in range(1, 10)]
    rows = [PutEntry(n, entry, (), own=False) for n, entry in enumerate(entries, 1)]
    # The bootstrap covers entries up to 5; later ones were written meanwhile, and soon become old.
    store.commit([*rows[:5], PutMeta(META_BACKFILL, b"somebody")])
    store.commit([PutLent(1, 2, pack_entries(entries[:2]))])
    store.commit(rows[5:8])
    store.commit([PutLent(3, 5, pack_entries(entries[2:5])), PutMeta(META_BACKFILL, b"")])
    assert [stored.entry for stored in store.entries()] == entries[:8]
    store.commit(rows[8:])
    # After the backfill they are bundled like any others.
    assert store._rows("SELECT n FROM log ORDER BY n") == [(1,), (3,), (6,), (8,), (9,)]


def test_damaged_bundle_is_reported_and_affects_only_itself(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transaction, "LOOSE_ENTRIES_MIN", 100)
    entries = _filled(path)
    with SqliteStore(path) as store:
        ((data,),) = store._rows("SELECT body FROM log WHERE n = 257")
        assert isinstance(data, bytes)
        # Corrupt the data after the signatures, which are verified individually.
        at = 64 * BUNDLE_ENTRIES + 99
        corrupted = data[:at] + bytes(8) + data[at + 8 :]
        store._writer.execute("UPDATE log SET body = ? WHERE n = 257", (corrupted,))
    with SqliteStore(path) as store:
        with pytest.raises(StorageError, match="entries 257 to 512"):
            store.entry(300)
        assert "257 to 512" in store.check()[0]
        assert store.entry(256) == entries[255] and store.entry(513) == entries[512]
    salvaged = salvage(path)
    assert salvaged.entries == entries[:256] + entries[512:]
    assert salvaged.unreadable == BUNDLE_ENTRIES


def test_a_small_commit_compresses_little(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    entries = [an_entry(seq, b"x" * 50_000) for seq in range(1, BUNDLE_ENTRIES + 3)]
    *loose, last = [PutEntry(n, entry, (), own=False) for n, entry in enumerate(entries, 1)]
    with SqliteStore(path) as store:
        store.commit(loose)
        monkeypatch.setattr(transaction, "LOOSE_ENTRIES_MIN", 0)
        store.commit([last])
        [(packed,)] = store._rows("SELECT max(seq) FROM log WHERE NOT length(header)")
        assert 0 < packed * 50_000 <= 1024 * 1024
        assert [stored.entry for stored in store.entries()] == entries


def test_an_intact_file_is_salvaged_with_one_query_for_each_row(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    entries, statements, connect = _filled(path), list[str](), sqlite3.connect

    def traced(*arguments: Any, **options: Any) -> sqlite3.Connection:
        connection: sqlite3.Connection = connect(*arguments, **options)
        connection.set_trace_callback(statements.append)
        return connection

    monkeypatch.setattr(sqlite3, "connect", traced)
    assert salvage(path).entries == entries
    assert sum("WHERE n =" in statement for statement in statements) <= COUNT
