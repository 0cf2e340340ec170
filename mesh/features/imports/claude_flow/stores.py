"""
Reading the rows of a Claude Flow data file (store): a SQLite database or a JSON document.

A database is read from a copy, with its `-wal`. Some agents refuse to write while another process
has the file open, and reading in place would create files beside it.
"""

from __future__ import annotations

import json
import shutil
import sqlite3
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from crdt.classes import frozen
from mesh.core.errors import UsageError

#: A larger JSON document is not a Claude Flow store.
JSON_BYTES_MAX: Final = 256 * 1024 * 1024
#: Attempts to copy a database without a concurrent write.
COPIES_MAX: Final = 50
_PAUSE_S: Final = 0.02
#: Pseudo-tables for a JSON document's other keys, and for whole copies of other stores.
REST: Final = "(rest)"
COPY: Final = "(copy)"
#: Table names by the document keys that hold rows.
_LISTS: Final = {
    "swarms": "swarms",
    "agents": "agents",
    "tasks": "tasks",
    "claims": "claims",
    "entries": "memory_entries",
    "collective_memory": "collective_memory",
    "consensus_votes": "consensus_votes",
    "messages": "messages",
}
_IDS: Final = frozenset({"id", "key", "taskId", "agentId", "issueId"})
#: Metadata keys of any document.
_METADATA: Final = frozenset({"version", "savedAt", "lastUpdated", "metadata"})
_TABLES: Final = frozenset(
    [
        "swarms",
        "agents",
        "tasks",
        "tasks_archive",
        "collective_memory",
        "consensus_decisions",
        "consensus",
        "sessions",
        "session_logs",
        "memory_entries",
        "memories",
        "memory",
        "communications",
        "events",
    ]
)


@frozen
class Row:
    """
    One unmodified record from a data file of Claude Flow, an agent orchestrator.

    It includes the names of its file and table.
    """

    store: str
    table: str
    columns: dict[str, Any]


def rows(path: Path, store: str) -> Iterator[Row]:
    """
    Return all records, such as tasks, in a data file of Claude Flow, an agent orchestrator.

    The file at *path* is a SQLite database or JSON. Each record is tagged with the file name
    *store*.

    Raises:
        UsageError: The file cannot be read; the message gives the reason.
    """
    with path.open("rb") as file:
        head = file.read(16)
    if head.startswith(b"RFE1"):
        raise UsageError("the file is encrypted (RFE1): decrypt it with Claude Flow first")
    if head.startswith(b"SQLite format 3"):
        return _of_database(path, store)
    if path.stat().st_size > JSON_BYTES_MAX:
        raise UsageError(
            f"the file is neither a SQLite database nor JSON of at most {JSON_BYTES_MAX} bytes"
        )
    try:
        document = json.loads(path.read_bytes())
    except (ValueError, RecursionError) as error:
        reason = "empty" if not head else f"neither a SQLite database nor valid JSON: {error}"
        raise UsageError(f"the file is {reason}") from None
    return iter([Row(store, table, columns) for table, columns in _of_document(document)])


# -- SQLite -------------------------------------------------------------------------------------


def _file_versions(path: Path) -> tuple[tuple[int, int, int] | None, ...]:
    versions: list[tuple[int, int, int] | None] = []
    for file in (path, Path(f"{path}-wal")):
        try:
            stat = file.stat()
            versions.append((stat.st_ino, stat.st_size, stat.st_mtime_ns))
        except FileNotFoundError:
            versions.append(None)
    return tuple(versions)


def copy_database(path: Path, folder: Path) -> Path:
    """
    Copy a SQLite database that may be in use, with its write-ahead log, into *folder*.

    Raises:
        UsageError: The database changed during every attempt to copy it.
    """
    copy = folder / "copy.db"
    for _ in range(COPIES_MAX):
        before = _file_versions(path)
        Path(f"{copy}-wal").unlink(missing_ok=True)
        shutil.copyfile(path, copy)
        if before[1] is not None:
            try:
                shutil.copyfile(f"{path}-wal", f"{copy}-wal")
            except FileNotFoundError:
                continue
        if _file_versions(path) == before:
            return copy
        time.sleep(_PAUSE_S)
    raise UsageError(
        "the database changed during every attempt to read it: try again when Claude Flow's "
        "agents are less busy"
    )


def _text(data: bytes) -> str | bytes:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


def _of_database(path: Path, store: str) -> Iterator[Row]:
    with tempfile.TemporaryDirectory(prefix="mesh-import-") as folder:
        copy = copy_database(path, Path(folder))
        try:
            with closing(sqlite3.connect(copy)) as database:
                database.text_factory = _text
                yield from _of_tables(database, store)
        except sqlite3.DatabaseError as error:
            raise UsageError(f"the database is damaged or truncated: {error}") from None


def _of_tables(database: sqlite3.Connection, store: str) -> Iterator[Row]:
    query = "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite\\_%'"
    names = [name for (name,) in database.execute(query + " ESCAPE '\\' ORDER BY rowid")]
    if not names:
        raise UsageError("the database has no tables")
    if not _TABLES & set(names):
        raise UsageError(f"the database has no Claude Flow table, only {', '.join(names)[:200]}")
    for name in names:
        quoted = name.replace('"', '""')
        cursor = database.execute(f'SELECT * FROM "{quoted}"')  # noqa: S608 - a name, quoted
        columns = [column[0] for column in cursor.description]
        for row in cursor:
            yield Row(store, name, dict(zip(columns, row, strict=True)))


# -- JSON ---------------------------------------------------------------------------------------


def _of_document(document: Any) -> Iterator[tuple[str, dict[str, Any]]]:
    """
    Yield the records in a JSON file of the agent orchestrator Claude Flow as (table, fields).

    The table is the record's type, such as `tasks` or `agents`, so that JSON and SQLite files can
    be imported alike. It is inferred from the file's top-level keys.
    """
    if isinstance(document, list) and all(
        isinstance(row, dict) and "id" in row for row in document
    ):
        yield from (("tasks", row) for row in document)
        return
    if not isinstance(document, dict):
        raise UsageError("not Claude Flow data: the JSON is neither an object nor a list of tasks")
    if "sessionId" in document:
        yield COPY, document
    elif {"id", "description", "status"} <= document.keys():
        yield "tasks", document
    elif {"id", "type", "status"} <= document.keys():
        yield "agents", document
    elif {"consensus", "sharedMemory"} & document.keys():
        yield from _of_state(document)
    elif document and all(_is_notes(rows) for rows in document.values()):
        yield from (("memory_entries", row) for rows in document.values() for row in rows)
    elif {"tasks", "agents", "claims", "entries"} & document.keys():
        yield from _of_lists(document)
    elif document:
        raise UsageError(
            f"the file is not Claude Flow data: its keys are {', '.join(map(str, document))[:200]}"
        )


def _is_notes(rows: Any) -> bool:
    return isinstance(rows, list) and all(isinstance(row, dict) and "key" in row for row in rows)


def _of_lists(document: dict[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    """
    Yield (record type, fields) for a JSON file of Claude Flow, an agent orchestrator.

    The records are in collections, such as `tasks`, each a list or an object keyed by id. All other
    top-level keys together form one more record.
    """
    rest = {name: value for name, value in document.items() if name not in _LISTS}
    stealable = rest.pop("stealable", None)
    for name, table in _LISTS.items():
        value = document.get(name) or ()
        for key, row in value.items() if isinstance(value, dict) else enumerate(value):
            if not isinstance(row, dict):
                yield table, {"key": str(key), "value": row}
                continue
            columns = row if _IDS & row.keys() else {"id": str(key), **row}
            if table == "claims" and isinstance(stealable, dict) and key in stealable:
                columns = {**columns, "stealable": stealable[key]}
            yield table, columns
    if rest := {name: value for name, value in rest.items() if value}:
        yield REST, rest


def _of_state(document: dict[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    votes = document.get("consensus") or {}
    for name in ("pending", "history"):
        yield from (("consensus", row) for row in votes.get(name) or ())
    for key, value in (document.get("sharedMemory") or {}).items():
        yield "memory_entries", {"key": key, "value": value, "namespace": "shared"}
    yield (
        REST,
        {
            name: value
            for name, value in document.items()
            if name not in {"consensus", "sharedMemory"}
        },
    )


def is_only_metadata(columns: dict[str, Any]) -> bool:
    """
    Whether an imported JSON file's leftover top-level keys are only metadata, like `version`.

    The file is from the agent orchestrator Claude Flow. *columns* is what remains after its lists
    of tasks, agents and other records have been read.
    """
    return columns.keys() <= _METADATA
