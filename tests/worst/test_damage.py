"""Corrupt database pages are reported, and `mesh doctor` repairs them."""

from __future__ import annotations

import random
import sqlite3
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from capability.ids import root_worknode
from crdt.codec import encode
from mesh.core.errors import MeshError, Precondition, StorageError
from mesh.core.records import PutMeta, PutPending, PutProof
from mesh.core.writes import Increment
from mesh.node.clock import wall_ms
from mesh.node.rekey import rekey_home
from mesh.node.repair import describe_damage, repair_home
from mesh.replica.repair.recovery import META_SET_ASIDE, decode_set_aside
from mesh.replica.repair.reissue import META_REISSUED, META_STRANDED
from mesh.replica.write.pending import Row
from mesh.storage import Home, SqliteStore
from mesh.storage.schema import repair_marker
from tests.cli.machine import Machine
from tests.crash.homes import converge, found_mesh, ticket_of
from tests.waiting import until
from tests.worst.damage import flip, offset_of
from tests.worst.homes import checkpoint, labelled, pair, tokens, up, write

pytestmark = pytest.mark.full


PAGE = 4096


def pages(path: Path, table: str) -> list[int]:
    """Return the page numbers of a table, from 0."""
    with closing(sqlite3.connect(path)) as connection:
        rows = connection.execute("SELECT pageno FROM dbstat WHERE name = ?", (table,)).fetchall()
    return [number - 1 for (number,) in rows]


def in_table(table: str, index: int) -> Callable[[Path], tuple[int, int]]:
    def find(path: Path) -> tuple[int, int]:
        return pages(path, table)[index] * PAGE, PAGE

    return find


def in_entry(part: str) -> Callable[[Path], tuple[int, int]]:
    """Locate the middle of one column of the fourth entry from the end."""

    def find(path: Path) -> tuple[int, int]:
        with closing(sqlite3.connect(path)) as connection:
            query = f"SELECT {part} FROM log ORDER BY n DESC LIMIT 1 OFFSET 4"
            ((value,),) = connection.execute(query).fetchall()
        return path.read_bytes().index(value) + len(value) // 2, 1

    return find


LOCATIONS: dict[str, Callable[[Path], tuple[int, int]]] = {
    "first page": lambda path: (0, PAGE),
    "a page of the log": in_table("log", -2),
    "the root of the log": in_table("log", 0),
    "the index of the log": in_table("sqlite_autoindex_log_1", 0),
    "the names of Worknodes": in_table("worknode", 0),
    "what touches what": in_table("touch", 0),
    "the meta table": in_table("meta", 0),
    "header of an entry": in_entry("header"),
    "signature of an entry": in_entry("sig"),
    "body of an entry": in_entry("body"),
}


#: Data that start-up does not read or verify; damage is reported by `mesh doctor`, or on use.
ON_READ = {
    "the index of the log",
    "the names of Worknodes",
    "what touches what",
    "signature of an entry",
}


@pytest.mark.full
@pytest.mark.parametrize("location", LOCATIONS)
async def test_corruption_is_reported_and_replicated_data_is_recovered(
    tmp_path: Path, location: str
) -> None:
    a, b = await pair(tmp_path)
    path = checkpoint(b)
    flip(path, *LOCATIONS[location](path))
    damaged = path.read_bytes()
    assert describe_damage(Home(b))
    findings = _doctor(Machine(b))
    assert any("mesh doctor --repair" in (row["remedy"] or "") for row in findings), findings
    if location not in ON_READ:
        with pytest.raises(StorageError) as caught:
            async with up(b):
                pass
        assert str(path) in caught.value.message and "--repair" in caught.value.hint
    done = Machine(b).ok("doctor", "--repair")
    assert done["reason"] and done["waits"]
    aside = Path(done["aside"])
    assert aside.read_bytes() == damaged, "the old file is kept as it was"  # noqa: ASYNC240
    async with up(a) as alpha, up(b, alpha) as beta:
        before = alpha.replica.state_hash()
        with pytest.raises(Precondition, match="before it writes again"):
            await write(beta, "too early")
        await until(lambda: not beta.replica.writer.blocked, "it may write again", within_s=30)
        assert await converge(alpha, beta) == before
        await write(beta, "and on")
        await converge(alpha, beta)
        assert tokens(beta) == sorted([*(f"{n}{i}" for n in "ab" for i in range(3)), "and on"])
        assert labelled(beta) == set(tokens(beta))
        assert alpha.replica.forked() == beta.replica.forked() == []
    assert describe_damage(Home(b)) == ""


def _doctor(machine: Machine) -> list[dict[str, Any]]:
    import json

    run = machine.run("--json", "doctor")
    assert run.returncode == 1, run
    findings: list[dict[str, Any]] = json.loads(run.stdout)["data"]
    return findings


async def test_unreplicated_entries_survive_nearby_corruption(tmp_path: Path) -> None:
    a, b = await pair(tmp_path)
    async with up(b) as beta:
        for number in range(3):
            await write(beta, f"off line {number}")
    path = checkpoint(b)
    # Corrupt B's first token, which A has; the unreplicated entries come after it.
    flip(path, offset_of(path, b"b1"))
    assert repair_home(Home(b)).kept >= 12
    # Damaged again before it has connected to any peer: set-aside entries must survive.
    flip(path, offset_of(checkpoint(b), b"b0"))
    assert repair_home(Home(b)).kept >= 12
    async with up(a) as alpha, up(b, alpha) as beta:
        await until(lambda: not beta.replica.writer.blocked, "it may write again", within_s=30)
        await converge(alpha, beta)
        for number in range(3):
            assert tokens(alpha).count(f"off line {number}") == 1
        assert alpha.replica.forked() == []


@pytest.mark.full
async def test_corruption_anywhere_is_reported_or_harmless(tmp_path: Path) -> None:
    """Random bit flips give the same state, or an error that names the file and the remedy."""
    _, b = await pair(tmp_path, count=8)
    path = checkpoint(b)
    good = path.read_bytes()
    async with up(b) as beta:
        state = beta.replica.state_hash()
    source = random.Random(3)
    reported: list[MeshError] = []
    for _ in range(40):
        length = source.choice([1, 16, PAGE])
        data = bytearray(good)
        at = source.randrange(len(data)) // length * length
        data[at : at + length] = source.randbytes(len(data[at : at + length]))
        path.write_bytes(data)
        for end in ("-wal", "-shm"):
            path.with_name(path.name + end).unlink(missing_ok=True)
        try:
            async with up(b) as beta:
                assert beta.replica.state_hash() == state, (at, length)
        except MeshError as error:
            reported.append(error)
    assert len(reported) > 5
    assert all(error.hint and str(path) in error.message for error in reported)


async def test_interrupted_repair_resumes(tmp_path: Path) -> None:
    a, b = await pair(tmp_path)
    path = checkpoint(b)
    good = path.read_bytes()
    flip(path, *LOCATIONS["a page of the log"](path))
    damaged = path.read_bytes()
    done = repair_home(Home(b))
    assert done.aside is not None
    # As after a crash between the two renames: the marker exists, and the old file is in place.
    repair_marker(path).write_text(done.aside.name)
    path.write_bytes(damaged)
    with pytest.raises(StorageError, match="a repair was interrupted") as caught:
        async with up(b):
            pass
    assert caught.value.hint == "run `mesh doctor --repair` again"
    assert repair_home(Home(b)).entries == done.entries
    async with up(a) as alpha, up(b, alpha) as beta:
        await until(lambda: not beta.replica.writer.blocked, "it may write again", within_s=30)
        await converge(alpha, beta)
    assert path.read_bytes() != damaged != good


async def test_sole_founder_resumes_if_no_member_is_missing(tmp_path: Path) -> None:
    """A damaged home cannot tell whether there was ever another member, but the operator can."""
    home = found_mesh(tmp_path / "a")
    async with up(home) as alpha:
        for number in range(3):
            await write(alpha, f"a{number}")
    path = checkpoint(home)
    flip(path, offset_of(path, b"a1"))
    done = repair_home(Home(home))
    assert done.kept and done.unreadable == 1
    async with up(home) as alpha:
        with pytest.raises(Precondition, match="before it writes again"):
            await write(alpha, "too early")
    repair_home(Home(home), accept_absent=True)
    async with up(home) as alpha:
        assert tokens(alpha) == ["a0", "a1", "a2"], "what was set aside is back"
        await write(alpha, "and on")
    assert repair_home(Home(home)).reason == ""


async def test_last_surviving_node_resumes(tmp_path: Path) -> None:
    """No peer is left to report what it had, or to issue a ticket for a new key."""
    a, _gone = await pair(tmp_path)
    path = checkpoint(a)
    flip(path, offset_of(path, b"a1"))
    assert repair_home(Home(a), accept_absent=True).waits
    async with up(a) as alpha:
        with pytest.raises(Precondition, match="before it writes again"):
            await write(alpha, "too early")
    repair_home(Home(a), alone=True)
    async with up(a) as alpha:
        await write(alpha, "and on")
        assert sorted(tokens(alpha)) == ["a0", "a1", "a2", "and on", "b0", "b1", "b2"]
    assert repair_home(Home(a)).reason == ""


@pytest.mark.full
def test_home_may_have_any_name(tmp_path: Path) -> None:
    """Characters that are special in a URI must not make `mesh doctor` open another file."""
    folder = tmp_path / "homes"
    home = found_mesh(folder / "a#b?c%41")
    path = checkpoint(home)
    flip(path, *LOCATIONS["the root of the log"](path))
    (integrity,) = [row for row in _doctor(Machine(home)) if row["check"] == "integrity"]
    assert not integrity["ok"]
    assert list(folder.iterdir()) == [home]


async def test_corrupt_schema_is_reported_and_repaired(tmp_path: Path) -> None:
    _, b = await pair(tmp_path)
    path = checkpoint(b)
    at = path.read_bytes().index(b"value BLOB NOT NULL) WITHOUT ROWID")
    data = bytearray(path.read_bytes())
    # SQLite quotes it in an error message, which is then not valid UTF-8.
    data[at + 15] = 0xBA
    path.write_bytes(data)
    findings = _doctor(Machine(b))
    assert any("malformed database schema" in row["found"] for row in findings), findings
    with pytest.raises(StorageError, match="malformed database schema") as caught:
        async with up(b):
            pass
    assert "--repair" in caught.value.hint
    assert repair_home(Home(b)).entries > 20
    assert describe_damage(Home(b)) == ""


@pytest.mark.full
@pytest.mark.parametrize("table", ["row", "proof", META_SET_ASIDE, META_STRANDED, META_REISSUED])
async def test_auxiliary_tables_are_read_skipping_corrupt_data(tmp_path: Path, table: str) -> None:
    """None of this data has a hash, and a node does not start if any of it fails to decode."""
    a, b = await pair(tmp_path)
    path = checkpoint(b)
    with SqliteStore(path) as store:
        entries = [stored.entry for stored in store.entries()][-3:]
        root = root_worknode(store.meta("mesh_id") or b"")
        rows = [Row("", at, Increment(root, 0, "spent", at)).encode() for at in (5, 6)]
        set_aside = encode(
            tuple(e.encode() if n != 1 else b"damaged" for n, e in enumerate(entries))
        )
        record = {
            "row": PutPending(3, b"damaged"),
            "proof": PutProof(b"a" * 32, 1, b"damaged"),
        }.get(table, PutMeta(table, b"damaged" if table == META_REISSUED else set_aside))
        store.commit([PutPending(1, rows[0]), PutPending(2, rows[1]), record])
    findings = _doctor(Machine(b))
    assert any("cannot be read" in r["found"] and "--repair" in r["remedy"] for r in findings)
    with pytest.raises(StorageError, match="cannot be read") as caught:
        async with up(b):
            pass
    assert "doctor" in caught.value.hint
    assert repair_home(Home(b)).unreadable == 1
    assert describe_damage(Home(b)) == ""
    with SqliteStore(path) as store:
        assert [data for _, data in store.pending()] == rows
        if table == META_STRANDED:
            left = decode_set_aside(store.meta(META_STRANDED) or b"")
            assert [entry.id for entry in left] == [entries[0].id, entries[2].id]
    async with up(a) as alpha, up(b, alpha) as beta:
        await until(lambda: not beta.replica.writer.blocked, "it may write again", within_s=30)
        await converge(alpha, beta)


@pytest.mark.full
@pytest.mark.parametrize(
    ("pragma", "message", "remedy"),
    [
        ("user_version = 9", "written by a newer version", "upgrade worknode-mesh"),
        ("locking_mode = EXCLUSIVE", "database is locked", "another process holds the file"),
    ],
)
async def test_intact_but_unavailable_home_is_not_repaired(
    tmp_path: Path, pragma: str, message: str, remedy: str
) -> None:
    a, b = await pair(tmp_path)
    async with up(a) as alpha:
        ticket = await ticket_of(alpha)
    path = checkpoint(b)
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute(f"PRAGMA {pragma}")
        connection.execute("BEGIN EXCLUSIVE")
        connection.execute("INSERT INTO meta VALUES ('later', x'01')")
        connection.execute("COMMIT")
        assert not any("--repair" in (row["remedy"] or "") for row in _doctor(Machine(b)))
        for repair in (repair_home, partial(rekey_home, ticket_text=ticket, wall_ms=wall_ms())):
            with pytest.raises(StorageError, match=message) as caught:
                repair(Home(b))
            assert remedy in caught.value.hint
        assert connection.execute("SELECT value FROM meta WHERE key = 'later'").fetchone()
    assert not list(b.glob("mesh.db.*")), "nothing was put aside"
