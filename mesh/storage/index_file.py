"""
The index file: a SQLite database beside the log that holds only derived data.

It is never repaired or migrated. If it is damaged or has another schema, it is deleted and its
owner fills it again. A power loss may undo its last transactions, but does not corrupt it.
"""

from __future__ import annotations

import os
import sqlite3
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final
from zlib import crc32

from mesh.core.errors import StorageError
from mesh.storage.fsync import full_fsync

NAME: Final = "index.db"
#: The files that are to replace it after a redaction, and after a pruning.
REDACTED_NAME: Final = f"{NAME}.redacting"
PRUNED_NAME: Final = f"{NAME}.pruning"
_DAMAGE: Final = frozenset({sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_ERROR})
_PRAGMAS: Final = """
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    PRAGMA journal_size_limit = 8388608;
    PRAGMA cache_size = -8192;
    PRAGMA temp_store = MEMORY;
"""


class IndexReset(StorageError):
    """The query index failed and was discarded. Repeating the query rebuilds it."""

    code = "unavailable"
    exit_code = 7
    retryable = True


def open_index(home: Path | None, schema: Sequence[str]) -> sqlite3.Connection:
    """
    Open or create the SQLite query index in the directory *home*, or in memory if None.

    An index with a different *schema* is replaced by an empty one.

    Raises:
        OSError, sqlite3.Error: The file cannot be used.
    """
    version = crc32("".join(schema).encode()) >> 1 or 1
    if home is not None:
        _create(home / NAME)
    path = ":memory:" if home is None else home / NAME
    # The garbage collector may close the connection from any thread.
    database = sqlite3.connect(path, isolation_level=None, timeout=0, check_same_thread=False)
    try:
        database.executescript(_PRAGMAS)
        (stored,) = database.execute("PRAGMA user_version").fetchone()
        if not stored:
            statements = ";".join(("BEGIN", *schema, f"PRAGMA user_version = {version}", "COMMIT"))
            database.executescript(statements)
    except sqlite3.Error:
        database.close()
        raise
    if home is None or stored in {0, version}:
        return database
    database.close()
    delete_index(home)
    return open_index(home, schema)


def _create(path: Path) -> None:
    # SQLite would create it with the umask's mode. The WAL and shm files copy this file's mode.
    os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600))


@contextmanager
def _copy_of_index(path: Path) -> Iterator[sqlite3.Connection]:
    """Copy the last commit of the index beside *path* into that empty file, for one block."""
    index = path.with_name(NAME)
    try:
        with (
            closing(sqlite3.connect(f"{index.as_uri()}?mode=ro", uri=True)) as source,
            # Under instrumentation, `connect` returns a proxy, which `backup` refuses as a target.
            closing(sqlite3.Connection(path, isolation_level=None)) as copy,
        ):
            copy.execute("PRAGMA synchronous = OFF")
            source.backup(copy)
            source.close()
            copy.executescript("PRAGMA journal_mode = OFF; PRAGMA temp_store = MEMORY")
            yield copy
    finally:
        path.unlink(missing_ok=True)


def _command_full_text(database: sqlite3.Connection, command: str) -> None:
    query = "SELECT name FROM sqlite_master WHERE sql LIKE '%USING fts5%'"
    for (table,) in database.execute(query).fetchall():
        database.execute(f"INSERT INTO {table} ({table}) VALUES (?)", (command,))  # noqa: S608


@contextmanager
def edited_copy(path: Path) -> Iterator[sqlite3.Connection]:
    """
    Let a block edit a copy of the index, and write only the rows that are left to *path*. Blocks.

    Raises:
        OSError, sqlite3.Error: The caller should call `delete_copy`.
    """
    delete_copy(path)
    draft = path.with_name(f"{path.name}-draft")
    _create(draft)
    with _copy_of_index(draft) as copy:
        copy.execute("BEGIN")
        yield copy
        # FTS5 only marks the words of a deleted row.
        _command_full_text(copy, "rebuild")
        copy.execute("COMMIT")
        _create(path)
        copy.execute("VACUUM INTO ?", (os.fspath(path),))
    with path.open("rb") as file:
        full_fsync(file.fileno())


def delete_copy(path: Path) -> None:
    """Delete a file of `edited_copy`, with its draft and journals. Raises OSError."""
    for part in path.parent.glob(f"{path.name}*"):
        part.unlink(missing_ok=True)


def find_damage(home: Path) -> str:
    """
    Describe the first damage in the index file; empty if there is none, or no file. Blocks.

    Damaged full-text blocks raise no error in a query; they only lose matches. FTS5 checks them
    with a write statement, so the check runs on a copy.

    Raises:
        OSError, sqlite3.Error: The check itself failed, for example on a full disk.
    """
    if not (home / NAME).exists():
        return ""
    handle, name = tempfile.mkstemp(prefix=f"{NAME}.check", dir=home)
    os.close(handle)
    try:
        with _copy_of_index(Path(name)) as copy:
            _command_full_text(copy, "integrity-check")
            (found,) = copy.execute("PRAGMA integrity_check(1)").fetchone()
    except UnicodeDecodeError:
        return "malformed database schema"
    except sqlite3.DatabaseError as error:
        if not is_damage(error):
            raise
        return str(error)
    return "" if found == "ok" else str(found)


def is_damage(error: Exception) -> bool:
    """Whether *error* means that the file is corrupt, and not that the disk is failing."""
    code = getattr(error, "sqlite_errorcode", sqlite3.SQLITE_CORRUPT) & 0xFF
    return not isinstance(error, OSError) and code in _DAMAGE


def delete_index(home: Path) -> None:
    """Delete the SQLite query index in the directory *home*, with its WAL. Raises OSError."""
    for suffix in ("-wal", "-shm", ""):
        (home / (NAME + suffix)).unlink(missing_ok=True)
