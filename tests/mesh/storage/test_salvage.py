"""Salvaging a damaged database: every readable row is recovered independently."""

from __future__ import annotations

import resource
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from capability.entry import KIND_GENESIS, Entry
from crdt.codec import encode
from mesh.core.errors import StorageError
from mesh.core.records import PutEvents, PutMeta, PutPeer, PutPending, PutProof, Record
from mesh.node.subscriptions import Reset, Subscriptions
from mesh.storage.salvage import copy_events, salvage
from mesh.storage.sqlite import SqliteStore
from mesh.storage.wal import wal_of
from tests.mesh.replica.world import new_mesh
from tests.mesh.storage.conformance import MESH, an_entry, an_event, put

FRAME = 24 + 4096
ENTRIES = [an_entry(n) for n in range(1, 9)]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """Create a database with eight entries and one row in several other tables."""
    path = tmp_path / "mesh.db"
    with SqliteStore(path) as store:
        store.commit([put(n, n) for n in range(1, 9)])
        store.commit([PutMeta("name", b"ann"), PutPeer(b"p" * 32, b"peer"), PutPending(3, b"row")])
        store.commit([PutProof(b"q" * 32, 1, b"proof")])
        store.commit([PutEvents((an_event(1), an_event(2))), PutEvents((an_event(3),))])
    return path


@pytest.fixture
def killed(path: Path, tmp_path: Path) -> Path:
    """Return the files of a process killed after three more commits, before a checkpoint."""
    copy = tmp_path / "killed" / "mesh.db"
    copy.parent.mkdir()
    with SqliteStore(path) as store:
        store.commit([PutMeta("mesh_name", b"acme")])
        store.commit([PutPending(4, b"another")])
        store.commit([PutPending(5, b"the last")])
        shutil.copy(path, copy)
        shutil.copy(wal_of(path), wal_of(copy))
    return copy


def change(path: Path, statement: str, *values: object) -> None:
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        assert connection.execute(statement, values).rowcount != 0


def others(*lost: int) -> list[Entry]:
    return [entry for entry in ENTRIES if entry.header.seq not in lost]


def test_intact_database_is_read_completely(path: Path) -> None:
    salvaged = salvage(path)
    assert salvaged.entries == ENTRIES
    assert salvaged.meta == {"name": b"ann"}
    assert salvaged.peers == [(b"p" * 32, b"peer")]
    assert salvaged.pending == [(3, b"row")]
    assert salvaged.proofs == [(b"q" * 32, 1, b"proof")]
    assert salvaged.unreadable == 0


async def test_events_keep_their_cursors_and_cursors_are_not_reused(
    path: Path, tmp_path: Path
) -> None:
    """A subscriber may have seen events that are lost, and must not mistake new ones for them."""
    for name, now, last in (("one", 1_000, 1_000), ("two", 900, 1_002)):
        new = tmp_path / name
        SqliteStore(new).close()
        copy_events(new, salvage(path), wall_ms=now)
        with SqliteStore(new) as store:
            assert store.events(0, 9)[:3] == [an_event(1), an_event(2), an_event(3)]
            assert store.last_cursor() == last
            hub = Subscriptions(store)
            for seen in (3, 4, 500):
                with hub.subscribe(seen) as follower:
                    assert await anext(follower) == Reset(1_000)
            store.commit([PutEvents((an_event(last + 1),))])
            hub.publish((an_event(last + 1),))
            with hub.subscribe(last) as follower:
                assert await anext(follower) == an_event(last + 1)
        path = new


def test_commits_behind_a_damaged_frame_are_read(killed: Path) -> None:
    with wal_of(killed).open("r+b") as file:
        # Corrupt the first frame's checksum, so that SQLite would ignore it and all later frames.
        file.seek(32 + 20)
        file.write(bytes(4))
    data = wal_of(killed).read_bytes()
    with pytest.raises(StorageError, match="damaged before 2 committed transactions"):
        SqliteStore(killed)
    assert wal_of(killed).read_bytes() == data
    salvaged = salvage(killed)
    assert salvaged.meta == {"name": b"ann", "mesh_name": b"acme"}
    assert salvaged.pending == [(3, b"row"), (4, b"another"), (5, b"the last")]
    assert (salvaged.entries, salvaged.unreadable) == (ENTRIES, 0)


def frames(path: Path) -> int:
    return (wal_of(path).stat().st_size - 32) // FRAME


@pytest.fixture
def long_database(tmp_path: Path) -> Path:
    """Sixty entries in the database, and one in its write-ahead log."""
    path = tmp_path / "long.db"
    with SqliteStore(path) as store:
        store.commit([put(n, n) for n in range(1, 61)])
    with SqliteStore(path) as store:
        store.commit([put(61, 61)])
        for end in ("", "-wal"):
            shutil.copy(f"{path}{end}", f"{path}.cut{end}")
    return path.with_name("long.db.cut")


def killed_after(path: Path, *records: Record) -> tuple[bytes, bytes]:
    """Return the database and WAL of a process that is killed after one more commit."""
    with SqliteStore(path) as store:
        store.commit(records)
        return path.read_bytes(), wal_of(path).read_bytes()


def seqs(path: Path, data: bytes, log: bytes) -> list[int]:
    """Return the salvaged seqs when the first page is lost, so that only salvage can read them."""
    copy = path.with_name("copy.db")
    copy.write_bytes(bytes(4096) + data[4096:])
    wal_of(copy).write_bytes(log)
    return [entry.header.seq for entry in salvage(copy).entries]


def test_torn_commit_loses_nothing_older(long_database: Path) -> None:
    before = frames(long_database)
    data, log = killed_after(long_database, put(62, 62))
    for frame in range(before, (len(log) - 32) // FRAME):
        at = 32 + frame * FRAME + 24
        torn = log[:at] + bytes(4096) + log[at + 4096 :]
        assert seqs(long_database, data, torn) == list(range(1, 62))


def test_failed_commit_is_not_recovered(long_database: Path) -> None:
    """Frames of a commit whose sync failed remain after the smaller commit that followed it."""
    twin = long_database.with_name("twin.db")
    shutil.copy(long_database, twin)
    shutil.copy(wal_of(long_database), wal_of(twin))
    _, refused = killed_after(twin, *(put(n, n) for n in range(62, 180)))
    data, log = killed_after(long_database, put(62, 62))
    assert len(refused) > len(log) and refused[:32] == log[:32]
    assert seqs(long_database, data, log + refused[len(log) :]) == list(range(1, 63))


def test_read_errors_are_not_treated_as_corruption(killed: Path) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    # There is space for the WAL but not for its index, without which SQLite reads nothing.
    space = wal_of(killed).stat().st_size
    assert space < 32 * 1024
    resource.setrlimit(resource.RLIMIT_FSIZE, (space, hard))
    try:
        with pytest.raises(sqlite3.OperationalError, match="disk I/O error"):
            salvage(killed)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    salvaged = salvage(killed)
    assert salvaged.pending == [(3, b"row"), (4, b"another"), (5, b"the last")]
    assert (salvaged.entries, salvaged.unreadable) == (ENTRIES, 0)


def test_missing_database_yields_nothing(tmp_path: Path) -> None:
    for size in (None, 0, 100):
        path = tmp_path / f"{size}.db"
        if size is not None:
            path.write_bytes(b"x" * size)
        salvaged = salvage(path)
        assert (salvaged.entries, salvaged.meta, salvaged.pending) == ([], {}, [])


def test_lost_first_page_is_substituted(path: Path) -> None:
    before = {child.name for child in path.parent.iterdir()}
    with path.open("r+b") as file:
        file.write(bytes(4096))
    salvaged = salvage(path)
    assert salvaged.entries == ENTRIES
    assert salvaged.pending == [(3, b"row")]
    assert salvaged.unreadable == 0
    assert {child.name for child in path.parent.iterdir()} == before


@pytest.mark.parametrize(
    ("column", "value"),
    [
        ("body", b"another body"),
        ("body", 7),
        ("header", b"no header"),
        ("header", "text"),
        ("sig", 1.5),
    ],
)
def test_inconsistent_row_affects_only_itself(path: Path, column: str, value: Any) -> None:
    change(path, f"UPDATE log SET {column} = ? WHERE n = 4", value)
    salvaged = salvage(path)
    assert salvaged.entries == others(4)
    assert salvaged.unreadable == 1


def test_signature_is_not_trusted_until_verified(path: Path) -> None:
    change(path, "UPDATE log SET sig = ? WHERE n = 4", b"s" * 64)
    salvaged = salvage(path)
    assert [entry.header.seq for entry in salvaged.entries] == [1, 2, 3, 4, 5, 6, 7, 8]
    assert salvaged.signed(MESH) == others(4)
    assert salvaged.unreadable == 1
    assert salvaged.signed(b"o" * 32) == []


def test_gaps_between_numbers_hide_nothing_and_an_entry_comes_once(path: Path) -> None:
    change(path, "UPDATE log SET n = 20 WHERE n = 2")
    change(
        path,
        "UPDATE log SET (header, sig, body) = (SELECT header, sig, body FROM log"
        " WHERE n = 5) WHERE n = 6",
    )
    salvaged = salvage(path)
    assert [entry.header.seq for entry in salvaged.entries] == [1, 3, 4, 5, 7, 8, 2]
    assert salvaged.unreadable == 0


def test_lost_table_affects_only_itself(path: Path) -> None:
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute("DROP TABLE peer")
    salvaged = salvage(path)
    assert salvaged.entries == ENTRIES
    assert salvaged.pending == [(3, b"row")]
    assert (salvaged.peers, salvaged.unreadable) == ([], 1)


@pytest.mark.parametrize("n", [50, 100])
def test_lost_page_affects_only_its_rows(tmp_path: Path, n: int) -> None:
    path = tmp_path / "mesh.db"
    entries = [an_entry(n) for n in range(1, 101)]
    with SqliteStore(path) as store:
        store.commit([put(n) for n in range(1, 101)])
        store.commit([PutPending(3, b"row")])
    data = path.read_bytes()
    at = data.index(entries[n - 1].header_bytes) // 4096 * 4096
    page = data[at : at + 4096]
    with path.open("r+b") as file:
        file.seek(at)
        file.write(b"\xa5" * 4096)
    lost = [entry for entry in entries if entry.header_bytes in page]
    assert 1 < len(lost) < 20
    salvaged = salvage(path)
    assert salvaged.entries == [entry for entry in entries if entry not in lost]
    # The number of rows lost at the end cannot be known.
    assert salvaged.unreadable == (1 if entries[-1] in lost else len(lost))
    assert salvaged.pending == [(3, b"row")]


def test_ticket_chain_supplies_entries_missing_from_the_log(path: Path) -> None:
    genesis = new_mesh().genesis
    chain = encode(tuple(entry.encode() for entry in (genesis, ENTRIES[0])))
    with SqliteStore(path) as store:
        store.commit([PutMeta("join_chain", chain), PutMeta("mesh_id", b"another name" * 3)])
    salvaged = salvage(path)
    assert salvaged.entries == [*ENTRIES, genesis]
    # The genesis hash identifies the mesh; the metadata row does not.
    assert salvaged.mesh_id() == genesis.id
    assert genesis.header.kind == KIND_GENESIS


@pytest.mark.parametrize("chain", [b"\xff", encode(7), encode((7, b"no entry")), b"x" * 70_000])
def test_unreadable_chain_is_skipped(path: Path, chain: bytes) -> None:
    with SqliteStore(path) as store:
        store.commit([PutMeta("join_chain", chain)])
    salvaged = salvage(path)
    assert salvaged.entries == ENTRIES
    assert salvaged.mesh_id() is None
