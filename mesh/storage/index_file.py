"""
The index file: a SQLite database beside the log that holds only derived data.

It is never repaired or migrated. If it is damaged or has another schema, it is deleted and its
owner fills it again. A power loss may undo its last transactions, but does not corrupt it.
"""

from __future__ import annotations

import os
import sqlite3
import tempfile
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Final
from zlib import crc32

from mesh.core.errors import StorageError

NAME: Final = "index.db"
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
        # SQLite would create it with the umask's mode. The WAL and shm files copy this file's mode.
        os.close(os.open(home / NAME, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600))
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
        with (
            closing(sqlite3.connect(f"{(home / NAME).as_uri()}?mode=ro", uri=True)) as source,
            # Under instrumentation, `connect` returns a proxy, which `backup` refuses as a target.
            closing(sqlite3.Connection(name, isolation_level=None)) as copy,
        ):
            copy.execute("PRAGMA synchronous = OFF")
            source.backup(copy)
            query = "SELECT name FROM sqlite_master WHERE sql LIKE '%USING fts5%'"
            for (table,) in copy.execute(query).fetchall():
                copy.execute(f"INSERT INTO {table} ({table}) VALUES ('integrity-check')")  # noqa: S608
            (found,) = copy.execute("PRAGMA integrity_check(1)").fetchone()
    except UnicodeDecodeError:
        return "malformed database schema"
    except sqlite3.DatabaseError as error:
        if not is_damage(error):
            raise
        return str(error)
    finally:
        Path(name).unlink()
    return "" if found == "ok" else str(found)


def is_damage(error: Exception) -> bool:
    """Whether *error* means that the file is corrupt, and not that the disk is failing."""
    code = getattr(error, "sqlite_errorcode", sqlite3.SQLITE_CORRUPT) & 0xFF
    return not isinstance(error, OSError) and code in _DAMAGE


def delete_index(home: Path) -> None:
    """Delete the SQLite query index in the directory *home*, with its WAL. Raises OSError."""
    for suffix in ("-wal", "-shm", ""):
        (home / (NAME + suffix)).unlink(missing_ok=True)
