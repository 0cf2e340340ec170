"""
The task file's tables and transactions.

There are no keys or signatures: anyone who can write the file can do everything.
"""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Final

from mesh.core.errors import (
    LocalError,
    MeshError,
    NotFound,
    Precondition,
    StorageError,
    Unavailable,
)
from mesh.storage.shared_disks import Mark, refuse_new

#: "mesh" in ASCII: the application id that distinguishes a task file from other databases.
APPLICATION: Final = 0x6D657368
FORMAT: Final = 1
#: How long to wait for other transactions. An estimate: a thousand agents take seconds.
BUSY_S_MAX: Final = 30.0
#: Before this version, two connections that write and checkpoint at once can corrupt a WAL file.
_SAFE_WAL_VERSION: Final = (3, 51, 3)

#: `urgency` is NULL for anything but a task. Dependants wait while `is_open` is set. `holder` is
#: the active claim, and `result` the claim whose result won. A claim's `fate` says whether it
#: holds, or how it ended.
_TABLES: Final = """
CREATE TABLE worknodes (
    number INTEGER PRIMARY KEY, id TEXT NOT NULL UNIQUE, parent TEXT NOT NULL, kind TEXT NOT NULL,
    status TEXT, is_open INTEGER NOT NULL, urgency INTEGER, fields TEXT NOT NULL,
    holder INTEGER, result INTEGER, failures INTEGER NOT NULL DEFAULT 0,
    not_before INTEGER NOT NULL DEFAULT 0, expires INTEGER,
    created INTEGER NOT NULL, created_by TEXT, updated INTEGER NOT NULL, updated_by TEXT);
CREATE INDEX worknodes_below ON worknodes (parent);
CREATE INDEX worknodes_held ON worknodes (holder) WHERE holder IS NOT NULL;
CREATE INDEX worknodes_free ON worknodes (urgency, number)
    WHERE urgency IS NOT NULL AND holder IS NULL AND status IN ('pending', 'ready');
CREATE TABLE links (
    node TEXT NOT NULL, name TEXT NOT NULL, other TEXT NOT NULL,
    PRIMARY KEY (node, name, other)) WITHOUT ROWID;
CREATE INDEX links_back ON links (other, name);
CREATE TABLE claims (
    number INTEGER PRIMARY KEY, node TEXT NOT NULL, session TEXT NOT NULL, process TEXT,
    attempt INTEGER NOT NULL, since INTEGER NOT NULL, fate TEXT NOT NULL,
    ended INTEGER, result TEXT, is_delivered INTEGER NOT NULL DEFAULT 0);
CREATE INDEX claims_of ON claims (node);
CREATE TABLE events (
    cursor INTEGER PRIMARY KEY AUTOINCREMENT, at INTEGER NOT NULL, type TEXT NOT NULL,
    node TEXT NOT NULL, session TEXT, data TEXT NOT NULL);
CREATE TABLE notes (name TEXT PRIMARY KEY, at INTEGER NOT NULL) WITHOUT ROWID;
CREATE VIEW waits (node, other) AS
    SELECT node, other FROM links AS l WHERE name = 'depends_on' AND NOT EXISTS
        (SELECT 1 FROM links WHERE node = l.node AND name = 'waived' AND other = l.other)
    UNION ALL
    SELECT other, node FROM links AS l WHERE name = 'blocks' AND NOT EXISTS
        (SELECT 1 FROM links WHERE node = l.other AND name = 'waived' AND other = l.node)
    UNION ALL
    SELECT parent, id FROM worknodes WHERE urgency IS NOT NULL;
"""


class TaskFile:
    """A connection to a SQLite file of tasks. Any thread may use it; access is serialized."""

    def __init__(
        self, path: Path, *, may_create: bool = True, may_have_moved: bool = False
    ) -> None:
        """
        Open the SQLite task file at *path*, creating it if *may_create* is true.

        Raises:
            LocalError: The folder does not exist, or the file belongs to another program.
        """
        self.path = path
        self._may_have_moved = may_have_moved
        self._lock = threading.Lock()
        if not path.exists() and not may_create:
            raise NotFound(f"{path} does not exist", hint="check the path of the task file")
        if not path.exists():
            refuse_new(path, "task file", remedy="choose a local disk, or use a mesh")
        with ExitStack() as opened:
            if mark := Mark.of(path.resolve()):
                opened.callback(mark.remove)
            self.database = opened.enter_context(closing(_connect(path)))
            self.database.row_factory = sqlite3.Row
            with _translate_errors(path):
                self._prepare()
            self._opened = opened.pop_all()

    def _prepare(self) -> None:
        with self._transaction("BEGIN"):
            is_new = self._stored_format() is None
        # On macOS, an ordinary `fsync` leaves the data in the drive's cache.
        for pragma in ("synchronous = FULL", "fullfsync = ON", "checkpoint_fullfsync = ON"):
            self.database.execute(f"PRAGMA {pragma}")
        self._choose_journal(is_new=is_new)
        if is_new:
            # Another process may be opening the file concurrently.
            with self._transaction("BEGIN IMMEDIATE"):
                if self._stored_format() is None:
                    for statement in _TABLES.split(";"):
                        self.database.execute(statement)
                    self.database.execute(f"PRAGMA application_id = {APPLICATION}")
                    self.database.execute(f"PRAGMA user_version = {FORMAT}")

    def _choose_journal(self, *, is_new: bool) -> None:
        """Use WAL only where several writers are safe with it, and else a rollback journal."""
        execute = self.database.execute
        has_wal = execute("PRAGMA journal_mode").fetchone()[0] == "wal"
        # A file without WAL stays so, since a program with an older SQLite may share it.
        wants_wal = sqlite3.sqlite_version_info >= _SAFE_WAL_VERSION and (is_new or has_wal)
        # A file cannot leave WAL mode while it is read-only, or open in another process.
        with suppress(sqlite3.OperationalError):
            execute(f"PRAGMA journal_mode = {'WAL' if wants_wal else 'TRUNCATE'}")

    def _stored_format(self) -> int | None:
        """
        Return the file's schema version, or None if the database is empty.

        Raises Precondition if it belongs to another program or to a later version of this one.
        """
        execute = self.database.execute
        application = execute("PRAGMA application_id").fetchone()[0]
        if application == APPLICATION:
            version: int = execute("PRAGMA user_version").fetchone()[0]
            if version > FORMAT:
                raise Precondition(
                    f"the task file {self.path} was written by a later version of this program",
                    hint="upgrade worknode-mesh",
                )
            return version
        if application or execute("SELECT count(*) FROM sqlite_master").fetchone()[0]:
            raise Precondition(
                f"{self.path} is a database of another program",
                hint="use a new file; `mesh import` reads the databases of other trackers",
            )
        return None

    @contextmanager
    def reading(self) -> Iterator[sqlite3.Connection]:
        """Open a read transaction with a consistent snapshot."""
        with self._lock, _translate_errors(self.path), self._transaction("BEGIN"):
            yield self.database

    @contextmanager
    def writing(self) -> Iterator[sqlite3.Connection]:
        """Open an exclusive write transaction, which is durable when the block ends."""
        with self._lock, _translate_errors(self.path), self._transaction("BEGIN IMMEDIATE"):
            if not self._may_have_moved and self.last_run_ms("moved"):
                raise Precondition(
                    f"the tasks of {self.path} have moved into a mesh (`mesh migrate`), so the "
                    "file is read-only",
                    hint="use the mesh: call mesh.connect() without a file",
                )
            yield self.database

    def last_run_ms(self, name: str) -> int:
        """Return when the maintenance step *name* last ran, in Unix ms, or 0 if it never did."""
        row = self.database.execute("SELECT at FROM notes WHERE name = ?", (name,)).fetchone()
        return 0 if row is None else row[0]

    @contextmanager
    def _transaction(self, begin: str) -> Iterator[None]:
        self.database.execute(begin)
        try:
            yield
        except BaseException:
            # A full disk has already rolled the transaction back.
            if self.database.in_transaction:
                self.database.execute("ROLLBACK")
            raise
        self.database.execute("COMMIT")

    def close(self) -> None:
        """Close the connection."""
        with self._lock:
            self._opened.close()


def _connect(path: Path) -> sqlite3.Connection:
    try:
        return sqlite3.connect(
            path, timeout=BUSY_S_MAX, isolation_level=None, check_same_thread=False
        )
    except sqlite3.Error as error:
        raise LocalError(
            f"the task file {path} cannot be opened: {error}",
            hint="check that its folder exists and is writable",
        ) from error


@contextmanager
def _translate_errors(path: Path) -> Iterator[None]:
    """Convert SQLite's errors to `MeshError`."""
    try:
        yield
    except MeshError:
        raise
    except sqlite3.OperationalError as error:
        if "locked" in str(error) or "busy" in str(error):
            raise Unavailable(
                f"{path} is busy: other processes keep it locked",
                hint="try again; with this many agents, move the tasks to a node: mesh migrate",
            ) from error
        raise StorageError(
            f"cannot read or write the task file {path}: {error}",
            hint="check the disk and the file's permissions",
        ) from error
    except sqlite3.DatabaseError as error:
        if "not a database" in str(error):
            raise StorageError(
                f"{path} is not a task file",
                hint="`mesh import` reads lists and the exports of other trackers",
            ) from error
        raise StorageError(
            f"{path} is damaged: {error}", hint="restore it from a backup"
        ) from error
