"""
The SQLite file that holds tasks where there is no mesh: its tables, and transactions on it.

Whoever can write the file may do everything: there are no keys, and nothing in it is signed.
"""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Iterator
from contextlib import contextmanager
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

#: "mesh" in ASCII: by this a file is told from those of other programs.
APPLICATION: Final = 0x6D657368
FORMAT: Final = 1
#: How long a transaction waits for those of others. A guess: a thousand agents take seconds.
BUSY_S_MAX: Final = 30.0

#: `urgency` is that of tasks, and NULL of everything else. `is_open` is what others wait for.
#: `holder` and `result` are claims: the one that holds, and the one whose result stands.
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
    """One connection to such a file. Any thread may use it; one at a time does."""

    def __init__(
        self, path: Path, *, may_create: bool = True, may_have_moved: bool = False
    ) -> None:
        """
        Open it, or make it.

        Raises:
            LocalError: There is no such folder, or the file is another program's.
        """
        self.path = path
        self._may_have_moved = may_have_moved
        self._lock = threading.Lock()
        if not path.exists() and not may_create:
            raise NotFound(f"{path} does not exist", hint="name the file that has the tasks")
        try:
            self.database = sqlite3.connect(
                path, timeout=BUSY_S_MAX, isolation_level=None, check_same_thread=False
            )
        except sqlite3.Error as error:
            raise LocalError(f"{path} cannot be opened: {error}", hint="look at its folder") from (
                error
            )
        self.database.row_factory = sqlite3.Row
        try:
            with _told(path):
                self._prepare()
        except BaseException:
            self.database.close()
            raise

    def _prepare(self) -> None:
        if self._told_format() is None:
            # Another one may have opened it a moment ago, too.
            self.database.execute("PRAGMA journal_mode = WAL")
            with self._transaction("BEGIN IMMEDIATE"):
                if self._told_format() is None:
                    for statement in _TABLES.split(";"):
                        self.database.execute(statement)
                    self.database.execute(f"PRAGMA application_id = {APPLICATION}")
                    self.database.execute(f"PRAGMA user_version = {FORMAT}")
        self.database.execute("PRAGMA synchronous = FULL")

    def _told_format(self) -> int | None:
        """The format; None of an empty file. Raises Precondition where it is somebody else's."""
        ask = self.database.execute
        application = ask("PRAGMA application_id").fetchone()[0]
        if application == APPLICATION:
            found: int = ask("PRAGMA user_version").fetchone()[0]
            if found > FORMAT:
                raise Precondition(
                    f"{self.path} was written by a later version", hint="upgrade worknode-mesh"
                )
            return found
        if application or ask("SELECT count(*) FROM sqlite_master").fetchone()[0]:
            raise Precondition(
                f"{self.path} is a database of another program",
                hint="name a new file; `mesh import` reads those of other trackers",
            )
        return None

    @contextmanager
    def reading(self) -> Iterator[sqlite3.Connection]:
        """A transaction that sees one state."""
        with self._lock, _told(self.path), self._transaction("BEGIN"):
            yield self.database

    @contextmanager
    def writing(self) -> Iterator[sqlite3.Connection]:
        """A transaction that no other writes beside; on disk when it is left."""
        with self._lock, _told(self.path), self._transaction("BEGIN IMMEDIATE"):
            if not self._may_have_moved and self.noted("moved"):
                raise Precondition(
                    f"the tasks of {self.path} have moved into a mesh",
                    hint="work there: mesh.connect() without a file",
                )
            yield self.database

    def noted(self, name: str) -> int:
        """When something was done to the file last, in ms; 0 if never."""
        row = self.database.execute("SELECT at FROM notes WHERE name = ?", (name,)).fetchone()
        return 0 if row is None else row[0]

    @contextmanager
    def _transaction(self, begin: str) -> Iterator[None]:
        self.database.execute(begin)
        try:
            yield
        except BaseException:
            # A disk that is full has ended it already.
            if self.database.in_transaction:
                self.database.execute("ROLLBACK")
            raise
        self.database.execute("COMMIT")

    def close(self) -> None:
        """Have nothing more to do with it."""
        with self._lock:
            self.database.close()


@contextmanager
def _told(path: Path) -> Iterator[None]:
    """SQLite's errors as those of the mesh."""
    try:
        yield
    except MeshError:
        raise
    except sqlite3.OperationalError as error:
        if "locked" in str(error) or "busy" in str(error):
            raise Unavailable(
                f"{path} is busy: others write all the time",
                hint="try again; so many agents need a mesh: mesh migrate",
            ) from error
        raise StorageError(f"{path}: {error}", hint="look at the disk and its rights") from error
    except sqlite3.DatabaseError as error:
        if "not a database" in str(error):
            raise StorageError(
                f"{path} is no file of tasks",
                hint="`mesh import` reads lists, and what other trackers export",
            ) from error
        raise StorageError(f"{path} is damaged: {error}", hint="take a back-up") from error
