"""
Row-by-row salvage of a damaged database.

It works on a copy, which it modifies. The results are only candidates: entries must still pass
their hash and signature checks. A row that SQLite cannot reach is counted as unreadable.
"""

from __future__ import annotations

import sqlite3
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from capability.entry import KIND_GENESIS, Entry, decode_entry, verify_entry
from capability.errors import CapabilityError
from capability.ids import NodeKey, entry_id
from crdt.classes import define, field
from crdt.codec import decode
from crdt.errors import CodecError
from mesh.storage.bundles import BUNDLE_ENTRIES, unpack_entries
from mesh.storage.log import read_entry
from mesh.storage.packing import pack_gap
from mesh.storage.schema import is_environment_error
from mesh.storage.wal import heal, wal_of

_PAGE: Final = 4096
#: An entry is at least as large as its signature, which bounds the number of entries in a file.
_ENTRY_BYTES_MIN: Final = 64
_CHAIN_BYTES_MAX: Final = 64 * 1024
META_KEYS: Final = (
    "mesh_id",
    "name",
    "mesh_name",
    "join_seed",
    "join_chain",
    "tickets_peers",
    "sent",
    "blocked",
    "recover",
    "kept",
    "rows_found",
    "rows_early",
    "stranded",
    "reissue",
    "reissued",
    "stranded_rows",
    "former",
    "restored",
    "stubs",
    "recovery_key",
    "former_keys_shares",
)


@define
class Salvage:
    """Whatever could be read from a node's damaged database, and a count of what could not."""

    entries: list[Entry] = field(factory=list)
    meta: dict[str, bytes] = field(factory=dict)
    pending: list[tuple[int, bytes]] = field(factory=list)
    peers: list[tuple[NodeKey, bytes]] = field(factory=list)
    proofs: list[tuple[NodeKey, int, bytes]] = field(factory=list)
    #: Event rows from which subscribers can resume.
    events: list[tuple[int, int, bytes]] = field(factory=list)
    unreadable: int = 0
    #: The stored pruning; empty if the log is pruned but that is unreadable.
    pruning: bytes | None = None
    #: Whether the log is a loan that has not been verified.
    is_lent: bool = False
    lost_first_page: bool = False

    @staticmethod
    def is_signed(entry: Entry, mesh_id: bytes) -> bool:
        """Whether a log entry belongs to this mesh and has a valid signature by its author."""
        try:
            verify_entry(entry, mesh_id)
        except CapabilityError:
            return False
        return True

    def signed(self, mesh_id: bytes) -> list[Entry]:
        """Return the salvaged log entries with valid signatures; count the others as unreadable."""
        good = [entry for entry in self.entries if self.is_signed(entry, mesh_id)]
        self.unreadable += len(self.entries) - len(good)
        return good

    def mesh_id(self) -> bytes | None:
        """Return the mesh id, taken from its first log entry since metadata cannot be verified."""
        stored_id = self.meta.get("mesh_id")
        ids = [e.id for e in self.entries if e.header.kind == KIND_GENESIS]
        return stored_id if stored_id in ids else next(iter(ids), None)


def copy_events(path: Path, salvaged: Salvage, *, wall_ms: int) -> None:
    """
    Copy salvaged change events into the repaired database at *path*, keeping their numbers.

    An unknown number of later events may be lost. Reusing their numbers (cursors) would make
    subscribers miss events, so numbering continues from the time of the repair, far beyond any real
    count. A subscriber that resumes from an earlier number is notified of the gap.
    """
    last = max((row[1] for row in salvaged.events), default=0)
    rows = [*salvaged.events, pack_gap(max(wall_ms, last + 1))]
    with closing(_open(path)) as connection:
        connection.executemany("INSERT INTO events VALUES (?, ?, ?)", rows)


def salvage(path: Path) -> Salvage:
    """
    Read whatever is intact from a copy of a damaged database, modifying the copy.

    Raises OSError or sqlite3.Error only if its disk fails.
    """
    if wal_of(path).exists():
        heal(path)
    salvaged = Salvage()
    if not _has_tables(path):
        _replace_first_page(path)
        salvaged.lost_first_page = True
    if path.exists() and _has_tables(path):
        with closing(_open(path)) as connection:
            _read(connection, path, salvaged)
    return salvaged


def _open(path: Path) -> sqlite3.Connection:
    connection = sqlite3.connect(path, isolation_level=None)
    # Invalid UTF-8 must not abort the salvage.
    connection.text_factory = bytes
    return connection


def _has_tables(path: Path) -> bool:
    with closing(_open(path)) as connection:
        try:
            connection.execute("SELECT n, header FROM log LIMIT 0")
        except UnicodeDecodeError:
            # SQLite's error message quoted the damaged bytes.
            return False
        except sqlite3.Error as error:
            _raise_unless_damage(error)
            return False
    return True


def _replace_first_page(path: Path) -> None:
    """
    Overwrite a damaged SQLite file's first page (header and schema) with a fresh one.

    That page is the same in every node's database, except for the file's length.
    """
    from mesh.storage.sqlite import SqliteStore  # noqa: PLC0415 - it imports the schema in turn

    if not path.exists() or path.stat().st_size < _PAGE:
        return
    with tempfile.TemporaryDirectory(dir=path.parent) as folder:
        fresh = Path(folder) / "mesh.db"
        SqliteStore(fresh).close()
        page = bytearray(fresh.read_bytes()[:_PAGE])
    page[28:32] = (path.stat().st_size // _PAGE).to_bytes(4, "big")
    page[32:40] = bytes(8)
    with path.open("r+b") as file:
        file.write(page)


def _read(connection: sqlite3.Connection, path: Path, salvaged: Salvage) -> None:
    count = _read_log(connection, path, salvaged)
    salvaged.is_lent = any(_rows(connection, salvaged, "SELECT 1 FROM meta WHERE key = 'lent'"))
    _read_pruning(connection, salvaged, is_whole=count == len(salvaged.entries))
    for key in META_KEYS:
        for row in _rows(connection, salvaged, "SELECT value FROM meta WHERE key = ?", key):
            if isinstance(row[0], bytes):
                salvaged.meta[key] = row[0]
    _read_chain(salvaged)
    for row in _rows(connection, salvaged, "SELECT slot, data FROM pending ORDER BY slot"):
        salvaged.pending.append(row)
    for row in _rows(connection, salvaged, "SELECT node, data FROM peer"):
        salvaged.peers.append(row)
    for row in _rows(connection, salvaged, "SELECT author, lane, data FROM proof"):
        salvaged.proofs.append(row)
    # Read backwards, so that damage loses the oldest events rather than the newest.
    for row in _rows(
        connection, salvaged, "SELECT first, last, data FROM events ORDER BY first DESC"
    ):
        salvaged.events.append(row)


def _read_pruning(connection: sqlite3.Connection, salvaged: Salvage, *, is_whole: bool) -> None:
    if any(_rows(connection, salvaged, "SELECT 1 FROM sqlite_master WHERE name = 'pruning'")):
        rows = _rows(connection, salvaged, "SELECT data FROM pruning")
        salvaged.pruning = b"".join(data for (data,) in rows if isinstance(data, bytes))
    elif salvaged.lost_first_page and _looks_pruned(salvaged, is_whole=is_whole):
        # The new first page does not list that table.
        salvaged.pruning = b""


def _looks_pruned(salvaged: Salvage, *, is_whole: bool) -> bool:
    """Whether the log has a blanked entry, or a gap that damage does not explain."""
    entries = salvaged.entries
    mesh_id = salvaged.mesh_id() or b""
    if any(entry.is_blanked for entry in entries):
        return True
    ids = {entry.id for entry in entries}
    has_gap = any(it.header.seq > 1 and it.header.prev not in ids for it in entries)
    return is_whole and has_gap and all(salvaged.is_signed(it, mesh_id) for it in entries)


def _read_log(connection: sqlite3.Connection, path: Path, salvaged: Salvage) -> int:
    """Add the readable entries to *salvaged*, and return the last local number that was found."""
    seen: set[bytes] = set()
    query = "SELECT header, sig, body, seq FROM log WHERE n = ?"
    last = 0
    failed: list[int] = []
    # Read rows individually, so that an unreadable page does not hide later ones.
    for n in _numbers_to_try(connection, path):
        try:
            row = connection.execute(query, (n,)).fetchone()
        except sqlite3.Error as error:
            _raise_unless_damage(error)
            failed.append(n)
            continue
        if row is None:
            continue
        entries, lost = _entries(n, row)
        last = n + len(entries) + lost - 1
        salvaged.unreadable += lost
        fresh = [entry for entry in entries if entry.id not in seen]
        seen.update(entry.id for entry in fresh)
        salvaged.entries += fresh
    # A failure after the last row found does not prove that a row ever existed there.
    salvaged.unreadable += sum(1 for n in failed if n < last) or bool(failed)
    return last


def _numbers_to_try(connection: sqlite3.Connection, path: Path) -> Iterable[int]:
    """Return the rows of an intact file, as of a backup; of another, all that it has room for."""
    try:
        if connection.execute("PRAGMA quick_check(1)").fetchall() == [(b"ok",)]:
            return [n for (n,) in connection.execute("SELECT n FROM log WHERE n > 0 ORDER BY n")]
    except sqlite3.Error as error:
        _raise_unless_damage(error)
    except UnicodeDecodeError:
        pass  # SQLite's error message quoted the damaged bytes.
    size = path.stat().st_size + (wal_of(path).stat().st_size if wal_of(path).exists() else 0)
    return range(1, size // _ENTRY_BYTES_MIN + 2)


def _read_chain(salvaged: Salvage) -> None:
    """
    Add the log entries that came with the node's ticket to the salvaged ones.

    They are stored outside the log table, and include the mesh's first entry.
    """
    try:
        chain = decode(salvaged.meta.get("join_chain", b""), size_max=_CHAIN_BYTES_MAX)
        items = chain if isinstance(chain, tuple) else ()
        entries = [decode_entry(item) for item in items if isinstance(item, bytes)]
    except CapabilityError, CodecError:
        return
    known_ids = {entry.id for entry in salvaged.entries}
    salvaged.entries += [entry for entry in entries if entry.id not in known_ids]


def _entries(n: int, row: tuple[Any, ...]) -> tuple[list[Entry], int]:
    """Return the intact log entries in one database row, and the number of damaged ones."""
    header, _, data, last = row
    if header != b"" or not isinstance(last, int) or not n <= last < n + BUNDLE_ENTRIES:
        entry = _entry(row[:3])
        return ([], 1) if entry is None else ([entry], 0)
    try:
        return unpack_entries(data, last - n + 1), 0
    except TypeError, ValueError:
        return [], last - n + 1


def _entry(row: tuple[Any, ...]) -> Entry | None:
    header_bytes, signature, body = row
    if not all(isinstance(part, bytes) for part in row):
        return None
    try:
        return read_entry((0, entry_id(header_bytes), header_bytes, signature, body, 0))
    except ValueError:
        return None


def _rows(
    connection: sqlite3.Connection, salvaged: Salvage, query: str, *values: object
) -> Iterator[tuple[Any, ...]]:
    try:
        yield from connection.execute(query, values)
    except sqlite3.Error as error:
        _raise_unless_damage(error)
        salvaged.unreadable += 1


def _raise_unless_damage(error: sqlite3.Error) -> None:
    """
    Raise *error* unless it reports damage in the file.

    SQLite writes the WAL index even to read, so reads also fail on a full disk. Treating that as
    damage would discard intact data.
    """
    if is_environment_error(error):
        raise error


__all__ = ["Salvage", "copy_events", "salvage"]
