"""
Connections to a running node's database besides its own, such as that of a backup.

SQLite finds a write-ahead log by name. A connection that opened the old file before a pruning's
rename would read it with the new file's log. So these connections share a lock on the folder, and
the swap takes it alone. Unlike SQLite's POSIX locks, it also works between threads.
"""

from __future__ import annotations

import fcntl
import os
import sqlite3
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from pathlib import Path

from mesh.core.errors import StorageError
from mesh.storage.schema import open_reader
from mesh.storage.wal import wal_of


class DatabaseInUse(StorageError):
    """The database cannot be replaced yet."""

    @classmethod
    def at(cls, path: Path) -> DatabaseInUse:
        return cls(
            f"{path}: cannot replace the database while a backup or another program has it open",
            hint="try again when that has ended",
        )


def stands_alone(path: Path) -> bool:
    """
    Whether a closed database is whole in its main file, and no other program has it open.

    If so, its `-wal` and `-shm` are gone afterwards. Most builds of SQLite delete them with the
    last connection, but Apple's keeps them.
    """
    if not (wal := wal_of(path)).exists():
        return True
    try:
        with closing(sqlite3.connect(path, timeout=0, isolation_level=None)) as connection:
            # Any other connection to a database with a write-ahead log prevents this lock.
            connection.execute("PRAGMA locking_mode = EXCLUSIVE")
            connection.executescript("BEGIN EXCLUSIVE; COMMIT")
            is_busy, frames, _ = connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
            if is_busy or frames > 0:
                return False
            for leftover in (wal, wal.with_name(wal.name.removesuffix("-wal") + "-shm")):
                leftover.unlink(missing_ok=True)
    except sqlite3.Error, OSError:
        return False
    return True


@contextmanager
def side_reader(path: Path) -> Iterator[sqlite3.Connection]:
    """Open the database for reading. It waits for a swap, so a node must call it in a thread."""
    with _folder_lock(path, fcntl.LOCK_SH), closing(open_reader(path)) as reader:
        yield reader


def without_side_readers(path: Path) -> AbstractContextManager[None]:
    """Keep side readers out during the block. Raises DatabaseInUse if there is one."""
    return _folder_lock(path, fcntl.LOCK_EX | fcntl.LOCK_NB)


@contextmanager
def _folder_lock(path: Path, mode: int) -> Iterator[None]:
    with ExitStack() as stack:
        # Where folders cannot be locked, the swap still notices every reader that has begun.
        with suppress(OSError):
            handle = os.open(path.parent, os.O_RDONLY)
            stack.callback(os.close, handle)
            try:
                fcntl.flock(handle, mode)
            except BlockingIOError:
                raise DatabaseInUse.at(path) from None
            # A process that is forked meanwhile would otherwise keep the lock.
            stack.callback(fcntl.flock, handle, fcntl.LOCK_UN)
        yield
