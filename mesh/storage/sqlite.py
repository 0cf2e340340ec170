"""
The durable store: one SQLite file in WAL mode, with one writer and one reader connection.

`commit` is one transaction with `synchronous=FULL`: once it returns, the records survive kill -9
and power loss. It is called from worker threads, one at a time. All reads come from one thread and
see only committed data. No read transaction stays open between calls, so checkpoints are never
blocked.

A failed commit leaves no trace. If the fsync inside COMMIT fails, SQLite rolls back, but valid
frames remain in the write-ahead log and a crash would resurrect them. A dummy row (the *fence*) is
therefore committed over them immediately.
"""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from threading import Lock
from time import perf_counter
from typing import Any, Final, Self

from capability.entry import Entry
from capability.ids import NodeKey, WorknodeId
from crdt.errors import CodecError
from mesh.core.chunks import META_BACKFILL
from mesh.core.compression import decompress
from mesh.core.errors import Conflict, StorageError
from mesh.core.events import Event
from mesh.core.ports import StoredEntry
from mesh.core.records import Record
from mesh.core.timing import Timing
from mesh.storage.bootstrap import export_all, export_log, export_state, table_page
from mesh.storage.fsync import sync_folder
from mesh.storage.log import Log
from mesh.storage.packing import pack_gap, rows_since, unpack_events, unpack_numbers
from mesh.storage.rules import is_undamaged
from mesh.storage.schema import damaged, is_unusable, open_reader, open_writer, storage_error
from mesh.storage.side_readers import DatabaseInUse, side_reader, stands_alone
from mesh.storage.transaction import LAST_CURSOR, LAST_N, Transaction

#: Problems of one kind that `check` reports, to keep the report readable.
PROBLEMS_MAX: Final = 20


class SqliteStore:
    """
    A node's durable storage: its log, snapshot, events and metadata in one SQLite file.

    It implements `mesh.core.ports.LogReader`.
    """

    __slots__ = (
        "_flushes",
        "_keys",
        "_lock",
        "_log",
        "_must_reopen",
        "_path",
        "_reader",
        "_writer",
        "commits",
    )

    def __init__(self, path: Path, *, flushes: bool = True) -> None:
        """
        Open, create or migrate the database at *path*. The cost is independent of its size.

        Without *flushes*, a commit survives a crash of the process, but not a power failure. That
        is enough for a simulation.

        Raises:
            StorageError: It cannot be opened, or is damaged, foreign or from a newer version.
        """
        self._path = path
        self._flushes = flushes
        self._must_reopen = False
        # Serializes commits, and makes `close` wait for the last one.
        self._lock = Lock()
        self.commits = Timing()
        self._log = Log(path, self._rows)
        # The committed integer keys of Worknodes; cleared after a rollback.
        self._keys: dict[bytes, int] = {}
        self._writer = self._open_writer()
        try:
            self._reader = open_reader(path)
        except StorageError:
            self._writer.close()
            raise

    def _open_writer(self) -> sqlite3.Connection:
        writer = open_writer(self._path)
        if not self._flushes:
            writer.execute("PRAGMA synchronous = OFF")
        return writer

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def path(self) -> Path:
        return self._path

    def close(self) -> None:
        """Checkpoint the write-ahead log and close. Waits for a running commit."""
        with self._lock:
            # Close the reader first: the last connection checkpoints, and that must be the writer.
            self._reader.close()
            # This fails if already closed or on a disk error. Committed data then stays in the
            # write-ahead log.
            with suppress(sqlite3.Error):
                self._writer.execute("PRAGMA wal_checkpoint(TRUNCATE)")
            self._writer.close()

    # ---- writing

    def commit(self, records: Sequence[Record]) -> None:
        """
        Write *records* atomically and durably, in order.

        Raises:
            StorageError: Disk I/O failed. Nothing is applied, and the store stays usable.
        """
        with self._lock:
            committing = False
            began_s = perf_counter()
            try:
                self._writer.execute("BEGIN IMMEDIATE")
                Transaction(self._writer, self._keys).write(records)
                committing = True
                self._writer.execute("COMMIT")
                self.commits.add(perf_counter() - began_s)
            except sqlite3.IntegrityError as error:
                self._roll_back(fenced=False)
                raise AssertionError(f"a record violates a database constraint: {error}") from error
            except sqlite3.ProgrammingError:
                # The store is closed, which is a bug rather than a disk error.
                raise
            except sqlite3.Error as error:
                self.commits.add(perf_counter() - began_s, failed=True)
                is_rolled_back = self._roll_back(fenced=committing)
                failure = storage_error(self._path, "commit", error)
                if not is_rolled_back:
                    failure.message += " (a crash before the next commit may still bring it back)"
                    failure.args = (failure.message,)
                raise failure from error
            except BaseException:
                self._roll_back(fenced=False)
                raise

    def replace_log(self, write: Callable[[sqlite3.Connection], None]) -> None:
        """
        Replace the whole stored log in one transaction, by calling *write* with the connection.

        Raises:
            StorageError: Disk I/O failed.
            ValueError: *write* rejected its input.
        """
        with self._lock:
            try:
                self._writer.execute("BEGIN IMMEDIATE")
                write(self._writer)
                self._writer.execute("COMMIT")
            except sqlite3.Error as error:
                self._roll_back(fenced=True)
                raise storage_error(self._path, "commit", error) from error
            except BaseException:
                self._roll_back(fenced=False)
                raise
            self._keys.clear()
            self._log = Log(self._path, self._rows)

    @contextmanager
    def in_bulk(self) -> Iterator[None]:
        """
        Bypass the write-ahead log, so that bulk data is written once. No reads are allowed.

        This is equally safe: it uses SQLite's rollback journal, which the next open recovers from.

        Raises:
            StorageError: Disk I/O failed, or another process has the file open.
        """
        self._reader.close()
        try:
            self._writer.execute("PRAGMA journal_mode = DELETE")
            try:
                yield
            finally:
                self._writer.execute("PRAGMA journal_mode = WAL")
        except sqlite3.Error as error:
            raise storage_error(self._path, "change the journal", error) from error
        finally:
            self._reader = open_reader(self._path)

    def _roll_back(self, *, fenced: bool) -> bool:
        """
        Roll back the transaction. Return whether it is sure not to reappear after a crash.

        *fenced* also commits a dummy row, to overwrite WAL frames that a failed COMMIT left.
        """
        self._keys.clear()
        try:
            if self._writer.in_transaction:
                self._writer.execute("ROLLBACK")
            if fenced:
                self._writer.execute(
                    "INSERT OR REPLACE INTO fence SELECT 1, coalesce(max(count), 0) + 1 FROM fence"
                )
        except sqlite3.Error:
            # Anything still open ends here or with the connection; a later BEGIN would report it.
            with suppress(sqlite3.Error):
                self._writer.rollback()
            return not fenced
        return True

    def backup_to(self, path: Path) -> None:
        """
        Write a consistent, owner-only copy of the committed data to the new file *path*.

        Thread-safe. Cost: reads and writes the whole file.

        Raises:
            Conflict: *path* exists.
            StorageError: Reading or writing failed. No partial copy is left behind.
        """
        copy_database(self._path, path)

    # ---- pruning

    def defer_syncs(self) -> None:
        """Make commits durable only at checkpoints, for a database that a crash makes useless."""
        self._writer.execute("PRAGMA synchronous = NORMAL")

    def sync(self) -> None:
        """Move the commits from the write-ahead log into the file, durably. Raises StorageError."""
        try:
            # It does not wait for other programs' readers, which keep the log from being deleted.
            self._writer.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
        except sqlite3.Error as error:
            raise storage_error(self._path, "commit", error) from error

    def copy_local_data(self, source: SqliteStore, since_hlc: int, *, skips_cursor: bool) -> None:
        """
        Copy what the log does not give: metadata, peers, buffered writes, recent events.

        With *skips_cursor*, every subscriber learns that events are missing after those.
        """

        def write(connection: sqlite3.Connection) -> None:
            for table in ("meta", "peer", "pending"):
                rows = source._rows(f"SELECT * FROM {table}")  # noqa: S608 - names of ours
                connection.executemany(f"INSERT INTO {table} VALUES (?, ?)", rows)  # noqa: S608
            rows = source._typed((int, int, bytes), "SELECT * FROM events ORDER BY first")
            gap = [pack_gap(source.last_cursor() + 1)] if skips_cursor else []
            recent = [*rows_since(rows, since_hlc), *gap]
            connection.executemany("INSERT INTO events VALUES (?, ?, ?)", recent)

        self.replace_log(write)

    def replace_with(self, other: SqliteStore, reach: Callable[[str], None]) -> None:
        """
        Close *other*, and make its file this store's with one rename. *reach* gets crash points.

        Raises:
            StorageError: The store has the old file or the new one, and may need `reopen`.
        """
        other.sync()
        other.close()
        if not stands_alone(other.path):
            raise DatabaseInUse.at(other.path)
        reach("pruning_synced")
        with self._closed():
            try:
                sync_folder(self._path.parent)
                reach("pruning_closed")
                other.path.replace(self._path)
                reach("pruning_renamed")
                sync_folder(self._path.parent)
            except OSError as error:
                raise storage_error(self._path, "replace the database", error) from error
        reach("pruning_reopened")

    def require_sole_use(self) -> None:
        """Raise DatabaseInUse if another program has the file open."""
        with self._closed():
            pass

    @contextmanager
    def _closed(self) -> Iterator[None]:
        with self._lock:
            self.sync()
            self._reader.close()
            self._writer.close()
            self._must_reopen = True
            try:
                if not stands_alone(self._path):
                    raise DatabaseInUse.at(self._path)
                yield
            finally:
                self.reopen()

    def reopen(self) -> None:
        """Open the file if a swap has left it closed. Raises StorageError, and can be repeated."""
        if self._must_reopen:
            self._writer.close()
            self._writer = self._open_writer()
            self._reader = open_reader(self._path)
            self._keys.clear()
            self._log = Log(self._path, self._rows)
            self._must_reopen = False

    # ---- reading

    def _rows(self, statement: str, *values: object) -> list[tuple[object, ...]]:
        try:
            return self._reader.execute(statement, values).fetchall()
        except sqlite3.ProgrammingError as error:
            if self._must_reopen:
                raise storage_error(self._path, "read", error) from error
            raise
        except sqlite3.Error as error:
            raise storage_error(self._path, "read", error) from error

    def _typed(
        self, types: tuple[type, ...], statement: str, *values: object
    ) -> list[tuple[Any, ...]]:
        """Run a query and check its column *types*, since a damaged file can yield any type."""
        rows = self._rows(statement, *values)
        for row in rows:
            if tuple(map(type, row)) != types:
                raise damaged(
                    self._path, f"a row cannot be read: wrong column types in {statement}"
                )
        return rows

    def _number(self, statement: str) -> int:
        ((number,),) = self._typed((int,), statement)
        assert isinstance(number, int)
        return number

    def last_n(self) -> int:
        return self._number(LAST_N)

    def entries(self, after: int = 0) -> Iterator[StoredEntry]:
        """Yield the log entries numbered above *after*, including any committed meanwhile."""
        return self._log.entries(after)

    def entry(self, n: int) -> Entry | None:
        return self._log.entry(n)

    def peek(self, n: int) -> Entry | None:
        return self._log.peek(n)

    def export_all(self) -> Iterator[bytes]:
        """Yield the whole log and the snapshot as chunks, for transfer to a new member."""
        # The last entry is determined when the first chunk is requested.
        yield from export_all(self._log, self._saved(), self.last_n())

    def export_state(self, also: Sequence[int]) -> Iterator[bytes]:
        """Yield the snapshot and latest log entries as chunks, for a new member's quick start."""
        yield from export_state(self._log, self._saved(), self.last_n(), also)

    def export_log(self, after: int, until: int) -> Iterator[bytes]:
        """Yield log entries in (*after*, *until*] as chunks, for a new member with a snapshot."""
        yield from export_log(self._log, after, until)

    def entries_by_id(self, ids: Sequence[bytes]) -> list[StoredEntry]:
        return self._log.by_id(ids)

    def touching(self, node: WorknodeId) -> list[int]:
        query = (
            "SELECT n, more FROM touch WHERE k = (SELECT k FROM worknode WHERE id = ?) ORDER BY n"
        )
        numbers: list[int] = []
        try:
            for first, later_numbers in self._typed((int, bytes), query, node):
                numbers += unpack_numbers(first, later_numbers)
        except ValueError as error:
            raise damaged(
                self._path, f"the log index of item {node.hex()[:8]} cannot be read: {error}"
            ) from error
        # A row that a late key has added may lie within another, or repeat a part of it.
        return sorted(set(numbers))

    def pending(self) -> list[tuple[int, bytes]]:
        statement = "SELECT slot, data FROM pending ORDER BY slot"
        return self._typed((int, bytes), statement)

    def proofs(self) -> list[bytes]:
        rows = self._typed((bytes,), "SELECT data FROM proof ORDER BY author, lane")
        return [row[0] for row in rows]

    def meta(self, key: str) -> bytes | None:
        rows = self._typed((bytes,), "SELECT value FROM meta WHERE key = ?", key)
        return rows[0][0] if rows else None

    def pruning(self) -> bytes | None:
        if not self._rows("SELECT 1 FROM sqlite_master WHERE name = 'pruning'"):
            return None
        return b"".join(data for (data,) in self._typed((bytes,), "SELECT data FROM pruning"))

    def peers(self) -> list[tuple[NodeKey, bytes]]:
        return self._typed((bytes, bytes), "SELECT node, data FROM peer ORDER BY node")

    def snapshot(self) -> tuple[int, bytes] | None:
        """Return the latest snapshot, or None if there is none or it is damaged."""
        saved = self._saved()
        try:
            return saved and (saved[0], decompress(saved[1]))
        except CodecError:
            return None

    def _saved(self) -> tuple[int, bytes] | None:
        """Return the snapshot's log position and compressed data; None if absent or damaged."""
        if self._rows("SELECT one, typeof(data) FROM snapshot") != [(1, "blob")]:
            return None
        try:
            # A query would copy it twice. While the blob is open, all reads see the same commit.
            with self._reader.blobopen("snapshot", "data", 1, readonly=True) as blob:
                (n, checksum), *_ = self._rows("SELECT n, checksum FROM snapshot")
                data = blob.read()
        except sqlite3.Error as error:
            raise storage_error(self._path, "read", error) from error
        return (n, data) if isinstance(n, int) and is_undamaged(n, data, checksum) else None

    def table_page(self, number: int) -> bytes:
        return table_page(self._log, number)

    def last_cursor(self) -> int:
        return self._number(LAST_CURSOR)

    def events(self, after: int, limit: int) -> list[Event]:
        events: list[Event] = []
        while len(events) < limit:
            # Start at the row that contains the next cursor, or the first after it.
            rows = self._typed(
                (int, int, bytes),
                "SELECT first, last, data FROM events WHERE first > coalesce("
                "(SELECT max(first) FROM events WHERE first <= ? + 1), 0) - 1"
                " ORDER BY first LIMIT 2",
                after,
            )
            row = next((row for row in rows if row[1] > after), None)
            if row is None:
                break
            first, last, data = row
            try:
                events += (e for e in unpack_events(first, data) if e.cursor > after)
            except CodecError as error:
                raise damaged(self._path, f"events cannot be read: {error}") from error
            after = last
        return events[:limit]

    def check(self) -> list[str]:
        """
        Describe any problems in the file, for `mesh doctor`.

        Cost: reads the whole file and hashes every entry, about 10 s per million entries.

        Raises:
            StorageError: The file cannot be checked now.
        """
        try:
            rows = self._rows(f"PRAGMA integrity_check({PROBLEMS_MAX})")
            problems = [str(row[0]) for row in rows if row[0] != "ok"]
            # Reading verifies the hashes.
            for _ in self.entries():
                pass
            # A bundle stores the number of its last entry in the seq column.
            count_query = (
                "SELECT coalesce(sum(CASE WHEN length(header) THEN 1 ELSE seq - n + 1 END), 0) "
                "FROM log"
            )
            is_behind = self.meta(META_BACKFILL) is not None
            if not is_behind and self.last_n() != self._number(count_query):
                problems.append("numbers are missing in the log")
        except StorageError as error:
            if is_unusable(error):
                raise
            return [error.message]
        return problems


def copy_database(source_path: Path, path: Path) -> None:
    """
    Write a consistent, owner-only copy of the database *source_path* to the new file *path*.

    This process must have the source open, or hold the lock on its home.
    """
    try:
        flags = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        os.close(os.open(path, flags, 0o600))
    except FileExistsError as error:
        raise Conflict(
            f"cannot copy the database: {path} exists", hint="choose a new file name"
        ) from error
    except OSError as error:
        raise storage_error(path, "create the copy", error) from error
    try:
        # Use a separate connection, so that any thread can call this.
        # Under instrumentation, `connect` returns a proxy, which `backup` refuses as a target.
        with side_reader(source_path) as source, closing(sqlite3.Connection(path)) as copy:
            source.backup(copy)
    except StorageError:
        path.unlink(missing_ok=True)
        raise
    except sqlite3.Error as error:
        path.unlink(missing_ok=True)
        raise storage_error(path, f"copy {source_path}", error) from error
