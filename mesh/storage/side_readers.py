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


class DatabaseInUse(StorageError):
    """The database cannot be replaced yet."""

    @classmethod
    def at(cls, path: Path) -> DatabaseInUse:
        return cls(
            f"{path}: cannot replace the database while a backup or another program has it open",
            hint="try again when that has ended",
        )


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
