"""
The database schema, its migrations, and connection setup.

    log       n (local number), author, lane, seq, id, header, sig, body; append-only.
              Old entries are bundled: such a row has the first entry's n, the last entry's n
              as its seq, and no header (see `mesh.storage.bundles`)
    worknode  k, id: a small integer for each 16-byte Worknode id
    touch     k, n, more: the entries on which a Worknode's state depends: n, and later ones
              from the same commit
    pending   slot, data: LOCAL writes that are not sealed yet
    events    first, last, data: events from which subscribers can resume, many per row
    meta      key, value
    peer      node, data
    proof     author, lane, data: fork proofs
    snapshot  one row: n, checksum, data
    page      number, data: the snapshot's entry table (see `mesh.replica.state.paged_index`)
    pruning   one row: the order and the manifest. Only a pruned database has this table
    fence     one row, rewritten after a failed commit (see `mesh.storage.sqlite`)

The log is keyed by an ascending integer, so a commit appends; random keys would rewrite a page per
row. For the same reason `touch` uses small integers, assigned in the order in which Worknodes are
first seen, which keeps related Worknodes close together. There is no index on (author, lane, seq):
the ledger tracks positions itself, and the index would add 70 bytes per entry.
"""

from __future__ import annotations

import errno
import os
import sqlite3
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import cache
from pathlib import Path
from typing import Final

from crdt.codec import decode
from mesh.core.errors import MeshError, Precondition, StorageError
from mesh.core.events import Event
from mesh.storage.errors import DatabaseRefused
from mesh.storage.mounts import has_temporary_folder
from mesh.storage.packing import EVENTS_PER_ROW, pack_events
from mesh.storage.wal import lost_commits

#: The remedy for a damaged file.
DAMAGED_HINT: Final = "the file is damaged; stop the node and run `mesh doctor --repair`"

Migration = Callable[[sqlite3.Connection], None]

#: "wnm1" in the file header, which identifies this program's databases.
APPLICATION_ID: Final = 0x776E6D31
#: Page cache of one connection, in KiB (SQLite reads negative numbers as KiB).
CACHE_KIB: Final = 8 * 1024
#: The write-ahead log is truncated to this size after a checkpoint, in bytes.
WAL_BYTES_KEPT_MAX: Final = 16 * 1024 * 1024
#: How long a statement waits for another process (`mesh doctor` or a backup), in seconds.
BUSY_TIMEOUT_S: Final = 5.0

#: Errors caused by the disk, the machine or another process rather than by the file's contents (bad
#: sectors aside).
_ENVIRONMENT_ERRORS: Final = frozenset(
    {
        sqlite3.SQLITE_FULL,
        sqlite3.SQLITE_IOERR,
        sqlite3.SQLITE_CANTOPEN,
        sqlite3.SQLITE_PERM,
        sqlite3.SQLITE_READONLY,
        sqlite3.SQLITE_NOMEM,
        sqlite3.SQLITE_BUSY,
        sqlite3.SQLITE_LOCKED,
    }
)
#: Python has no constant for this if it was built with SQLite before 3.34.
_IOERR_CORRUPTFS: Final = 8458
_BAD_SECTORS: Final = frozenset(
    {sqlite3.SQLITE_IOERR_READ, sqlite3.SQLITE_IOERR_SHORT_READ, _IOERR_CORRUPTFS}
)
#: Errors from a file system that accepts WAL mode but cannot provide shared memory.
_SHARED_MEMORY_ERRORS: Final = frozenset(
    {sqlite3.SQLITE_IOERR_SHMOPEN, sqlite3.SQLITE_IOERR_SHMMAP}
)

_TABLES: Final = (
    """
    CREATE TABLE log (
        n INTEGER PRIMARY KEY,
        author BLOB NOT NULL,
        lane INTEGER NOT NULL,
        seq INTEGER NOT NULL,
        id BLOB NOT NULL UNIQUE,
        header BLOB NOT NULL,
        sig BLOB NOT NULL,
        body BLOB NOT NULL
    )
    """,
    "CREATE TABLE worknode (k INTEGER PRIMARY KEY, id BLOB NOT NULL UNIQUE)",
    """
    CREATE TABLE touch (k INTEGER NOT NULL, n INTEGER NOT NULL, PRIMARY KEY (k, n)) WITHOUT ROWID
    """,
    "CREATE TABLE pending (slot INTEGER PRIMARY KEY, data BLOB NOT NULL)",
    """
    CREATE TABLE event (
        cursor INTEGER PRIMARY KEY,
        hlc INTEGER NOT NULL,
        type TEXT NOT NULL,
        node BLOB NOT NULL,
        actor BLOB NOT NULL,
        session BLOB NOT NULL,
        data BLOB NOT NULL
    )
    """,
    "CREATE TABLE meta (key TEXT PRIMARY KEY, value BLOB NOT NULL) WITHOUT ROWID",
    "CREATE TABLE peer (node BLOB PRIMARY KEY, data BLOB NOT NULL) WITHOUT ROWID",
    """
    CREATE TABLE proof (
        author BLOB NOT NULL, lane INTEGER NOT NULL, data BLOB NOT NULL, PRIMARY KEY (author, lane)
    ) WITHOUT ROWID
    """,
    """
    CREATE TABLE snapshot (
        one INTEGER PRIMARY KEY CHECK (one = 1),
        n INTEGER NOT NULL,
        checksum BLOB NOT NULL,
        data BLOB NOT NULL
    )
    """,
    "CREATE TABLE fence (one INTEGER PRIMARY KEY CHECK (one = 1), count INTEGER NOT NULL)",
)


def _create_tables(connection: sqlite3.Connection) -> None:
    for statement in _TABLES:
        connection.execute(statement)


def _pack_rows(connection: sqlite3.Connection) -> None:
    connection.execute("ALTER TABLE touch ADD COLUMN more BLOB NOT NULL DEFAULT x''")
    connection.execute(
        "CREATE TABLE events (first INTEGER PRIMARY KEY, last INTEGER NOT NULL, data BLOB NOT NULL)"
    )
    old = connection.execute(
        "SELECT cursor, hlc, type, node, actor, session, data FROM event ORDER BY cursor"
    )
    while page := old.fetchmany(EVENTS_PER_ROW):
        events = [Event._make((*row[:6], decode(row[6], size_max=len(row[6])))) for row in page]
        connection.executemany("INSERT INTO events VALUES (?, ?, ?)", pack_events(events))
    connection.execute("DROP TABLE event")


def _allow_bundles(_: sqlite3.Connection) -> None:
    """
    A migration that only raises the schema version, to keep older releases out.

    They would mistake rows of compressed log entries (bundles) for damage.
    """


def _add_pages(connection: sqlite3.Connection) -> None:
    connection.execute("CREATE TABLE page (number INTEGER PRIMARY KEY, data BLOB NOT NULL)")


#: Migration i upgrades version i to i + 1. Only add migrations; never edit them.
MIGRATIONS: Final[tuple[Migration, ...]] = (_create_tables, _pack_rows, _allow_bundles, _add_pages)


#: Added to the format number of a pruned database, so that releases without pruning refuse it.
PRUNED_FORMAT: Final = 1_000
#: Added in its place if the pruning has encrypted the log.
ENCRYPTED_FORMAT: Final = 2_000


def put_pruning(connection: sqlite3.Connection, data: bytes, *, is_encrypted: bool) -> None:
    """Store the pruning that the log follows, in the caller's transaction."""
    connection.execute("DROP TABLE IF EXISTS pruning")
    connection.execute("CREATE TABLE pruning (data BLOB NOT NULL)")
    connection.execute("INSERT INTO pruning VALUES (?)", (data,))
    added = ENCRYPTED_FORMAT if is_encrypted else PRUNED_FORMAT
    connection.execute(f"PRAGMA user_version = {added + len(MIGRATIONS)}")


def delete_pruning(connection: sqlite3.Connection) -> None:
    """Make the database an unpruned one, in the transaction that deletes its log."""
    connection.execute("DROP TABLE IF EXISTS pruning")
    connection.execute(f"PRAGMA user_version = {len(MIGRATIONS)}")


def _migrations_done(version: int) -> int:
    return version - next((it for it in (ENCRYPTED_FORMAT, PRUNED_FORMAT) if version > it), 0)


def is_environment_error(error: sqlite3.Error | OSError) -> bool:
    """Whether *error* is due to the system, such as a full disk, rather than a damaged file."""
    if isinstance(error, OSError):
        return error.errno != errno.EIO
    code = getattr(error, "sqlite_errorcode", sqlite3.SQLITE_ERROR)
    return code & 0xFF in _ENVIRONMENT_ERRORS and code not in _BAD_SECTORS


def is_unusable(error: MeshError) -> bool:
    """Whether *error* means that the database cannot be used now, but may be intact."""
    cause = error.__cause__
    is_refused = isinstance(cause, sqlite3.Error | OSError) and is_environment_error(cause)
    return is_refused or isinstance(error, DatabaseRefused)


def storage_error(path: Path, action: str, error: sqlite3.Error | OSError) -> StorageError:
    """Convert an SQLite or system error into one that names the file, cause and remedy."""
    code = getattr(error, "sqlite_errorcode", 0)
    if code in _SHARED_MEMORY_ERRORS:
        return _no_shared_memory(path)
    match code & 0xFF:
        case sqlite3.SQLITE_FULL:
            hint = f"free space on the disk that holds {path.parent}, then try again"
        case sqlite3.SQLITE_CORRUPT | sqlite3.SQLITE_NOTADB:
            hint = DAMAGED_HINT
        case sqlite3.SQLITE_IOERR:
            hint = "disk I/O failed; check the system log and the free space, then try again"
        case sqlite3.SQLITE_BUSY | sqlite3.SQLITE_LOCKED:
            hint = "another process holds the file; stop it, then try again"
        case _:
            hint = f"check that {path} and its folder exist and are writable"
    return StorageError(f"{path}: cannot {action}: {error}", hint=hint)


def damaged(path: Path, problem: str) -> StorageError:
    """Return the error, with a repair hint, for database damage that SQLite did not detect."""
    return StorageError(f"the database {path} is damaged: {problem}", hint=DAMAGED_HINT)


def repair_marker(path: Path) -> Path:
    """Return the marker file that exists while a repair is replacing the database."""
    return path.with_name(path.name + ".repairing")


def _refuse_damaged_log(path: Path) -> None:
    try:
        lost = lost_commits(path)
    except OSError as error:
        raise storage_error(path, "read the write-ahead log", error) from error
    if lost:
        # Check before SQLite opens the file and discards everything after the damage.
        raise damaged(
            path,
            f"the write-ahead log is damaged before {lost} committed transactions, which "
            "would be lost",
        )


def _refuse_half_repaired(path: Path) -> None:
    if repair_marker(path).exists():
        raise StorageError(
            f"{path}: a repair was interrupted", hint="run `mesh doctor --repair` again"
        )


def _pragma(connection: sqlite3.Connection, name: str) -> object:
    return connection.execute(f"PRAGMA {name}").fetchone()[0]


@cache
def _require_recent_sqlite() -> None:
    """Refuse a SQLite that lacks FTS5 or is too old, before the home is touched."""
    # This tokenizer came with 3.34, the oldest version on which all queries are known to work.
    with closing(sqlite3.connect(":memory:")) as database:
        try:
            database.execute("CREATE VIRTUAL TABLE probe USING fts5(text, tokenize = trigram)")
        except sqlite3.OperationalError as error:
            raise Precondition(
                f"this Python's SQLite {sqlite3.sqlite_version} cannot index text: {error}",
                hint="install a Python with SQLite 3.34 or later, including FTS5",
            ) from None


def _connect(path: Path) -> sqlite3.Connection:
    _require_recent_sqlite()
    # `SqliteStore` serializes access itself, because worker threads come and go.
    connection = sqlite3.connect(
        path, timeout=BUSY_TIMEOUT_S, isolation_level=None, check_same_thread=False
    )
    try:
        connection.execute(f"PRAGMA cache_size = -{CACHE_KIB}")
        connection.execute("PRAGMA trusted_schema = OFF")
        if not has_temporary_folder():
            # A large sort or statement would otherwise fail with an I/O error.
            connection.execute("PRAGMA temp_store = MEMORY")
    except UnicodeDecodeError as error:
        # SQLite's error quoted damaged names, which Python cannot decode.
        connection.close()
        raise damaged(path, "malformed database schema") from error
    except sqlite3.Error:
        connection.close()
        raise
    return connection


def open_writer(path: Path, migrations: Sequence[Migration] = MIGRATIONS) -> sqlite3.Connection:
    """
    Open the only connection that writes and checkpoints, and migrate the database.

    Raises:
        StorageError: The file cannot be opened, or is damaged, foreign or from a newer version.
    """
    _refuse_half_repaired(path)
    _refuse_damaged_log(path)
    try:
        # SQLite would create it with the umask's mode. The WAL and shm files copy this file's mode.
        os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
        connection = _connect(path)
    except (OSError, sqlite3.Error) as error:
        raise storage_error(path, "open the database", error) from error
    try:
        _refuse_foreign_database(connection, path, len(migrations))
        if _pragma(connection, "journal_mode = WAL") != "wal":
            raise _no_shared_memory(path)  # noqa: TRY301 - the handler below closes
        # FULL syncs the write-ahead log before COMMIT returns. The other two pragmas apply only to
        # macOS, where a plain fsync stops at the drive's cache.
        for pragma in ("synchronous = FULL", "fullfsync = ON", "checkpoint_fullfsync = ON"):
            connection.execute(f"PRAGMA {pragma}")
        connection.execute(f"PRAGMA journal_size_limit = {WAL_BYTES_KEPT_MAX}")
        # Some builds zero every freed page, which doubles the cost of a snapshot. Data deleted from
        # a page that stays in use is still wiped.
        connection.execute("PRAGMA secure_delete = FAST")
        _upgrade(connection, migrations)
    except sqlite3.Error as error:
        connection.close()
        raise storage_error(path, "open the database", error) from error
    except BaseException:
        connection.close()
        raise
    return connection


def open_reader(path: Path) -> sqlite3.Connection:
    """
    Open a read-only connection that never checkpoints.

    There must be only one checkpointer: SQLite before 3.51.3 can lose pages when two connections
    checkpoint or write at the same instant.

    Source: https://sqlite.org/wal.html, "The WAL-Reset Bug".
    """
    try:
        connection = _connect(path)
        connection.execute("PRAGMA query_only = ON")
        connection.execute("PRAGMA wal_autocheckpoint = 0")
    except sqlite3.Error as error:
        raise storage_error(path, "open the database", error) from error
    return connection


def _no_shared_memory(path: Path) -> DatabaseRefused:
    return DatabaseRefused(
        f"{path}: the file system has no shared memory for a write-ahead log",
        hint="put the home on a local disk: --home or MESH_HOME",
    )


def _refuse_foreign_database(connection: sqlite3.Connection, path: Path, newest: int) -> None:
    """Raise StorageError if the database belongs to another program or a newer version."""
    version = _pragma(connection, "user_version")
    application = _pragma(connection, "application_id")
    is_empty = _pragma(connection, "schema_version") == 0
    if not is_empty and application != APPLICATION_ID:
        raise StorageError(
            f"{path} is a database of another program (application id {application})",
            hint="move it away, or choose another --home",
        )
    assert isinstance(version, int)
    if _migrations_done(version) > newest:
        raise DatabaseRefused(
            f"{path}: written by a newer version (format {version}, this one reads {newest})",
            hint="upgrade worknode-mesh on this machine",
        )


def _upgrade(connection: sqlite3.Connection, migrations: Sequence[Migration]) -> None:
    version = _pragma(connection, "user_version")
    assert isinstance(version, int)
    done = _migrations_done(version)
    for number in range(done, len(migrations)):
        # A migration and its version number are committed together.
        connection.execute("BEGIN IMMEDIATE")
        try:
            migrations[number](connection)
            connection.execute(f"PRAGMA application_id = {APPLICATION_ID}")
            connection.execute(f"PRAGMA user_version = {version - done + number + 1}")
            connection.execute("COMMIT")
        except BaseException:
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            raise
