"""
Rows of a store, whatever its form: (table, columns) of a SQLite file or of a JSON document.

Databases are read from a copy with their `-wal`: agents may have them in use, some of these refuse
to write while anybody else has the file open, and reading in place would write beside it.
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

#: A larger JSON document is no store of this tool.
JSON_BYTES_MAX: Final = 256 * 1024 * 1024
#: A copy during which somebody wrote is made again so often.
COPIES_MAX: Final = 50
_PAUSE_S: Final = 0.02
#: The table of what a JSON document says beside its rows, and of whole copies of other stores.
REST: Final = "(rest)"
COPY: Final = "(copy)"
#: Keys of documents that hold rows, and the tables that these are.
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
#: What every document may say of itself.
_OF_ITSELF: Final = frozenset({"version", "savedAt", "lastUpdated", "metadata"})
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
    """One row as it stands."""

    store: str
    table: str
    columns: dict[str, Any]


def rows(path: Path, store: str) -> Iterator[Row]:
    """
    All rows of the store at *path*, which is called *store*.

    Raises:
        UsageError: It cannot be read; the message is the reason.
    """
    with path.open("rb") as file:
        head = file.read(16)
    if head.startswith(b"RFE1"):
        raise UsageError("encrypted (RFE1): decrypt it with Claude Flow first")
    if head.startswith(b"SQLite format 3"):
        return _of_database(path, store)
    if path.stat().st_size > JSON_BYTES_MAX:
        raise UsageError(f"neither a database nor JSON of at most {JSON_BYTES_MAX} bytes")
    try:
        document = json.loads(path.read_bytes())
    except (ValueError, RecursionError) as error:
        what = "empty" if not head else f"neither a database nor whole JSON: {error}"
        raise UsageError(what) from None
    return iter([Row(store, table, found) for table, found in _of_document(document)])


# -- SQLite -------------------------------------------------------------------------------------


def _stamp(path: Path) -> tuple[tuple[int, int, int] | None, ...]:
    found: list[tuple[int, int, int] | None] = []
    for file in (path, Path(f"{path}-wal")):
        try:
            said = file.stat()
            found.append((said.st_ino, said.st_size, said.st_mtime_ns))
        except FileNotFoundError:
            found.append(None)
    return tuple(found)


def copy_database(path: Path, folder: Path) -> Path:
    """
    A copy of a database in use, with what its `-wal` has.

    Raises:
        UsageError: Somebody writes it all the time.
    """
    copy = folder / "copy.db"
    for _ in range(COPIES_MAX):
        before = _stamp(path)
        Path(f"{copy}-wal").unlink(missing_ok=True)
        shutil.copyfile(path, copy)
        if before[1] is not None:
            try:
                shutil.copyfile(f"{path}-wal", f"{copy}-wal")
            except FileNotFoundError:
                continue
        if _stamp(path) == before:
            return copy
        time.sleep(_PAUSE_S)
    raise UsageError("written all the time: try again when its agents are less busy")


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
            raise UsageError(f"a database that is damaged or cut off: {error}") from None


def _of_tables(database: sqlite3.Connection, store: str) -> Iterator[Row]:
    said = "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite\\_%'"
    names = [name for (name,) in database.execute(said + " ESCAPE '\\' ORDER BY rowid")]
    if not names:
        raise UsageError("a database without tables")
    if not _TABLES & set(names):
        raise UsageError(f"no table of Claude Flow among {', '.join(names)[:200]}")
    for name in names:
        quoted = name.replace('"', '""')
        found = database.execute(f'SELECT * FROM "{quoted}"')  # noqa: S608 - a name, quoted
        columns = [column[0] for column in found.description]
        for row in found:
            yield Row(store, name, dict(zip(columns, row, strict=True)))


# -- JSON ---------------------------------------------------------------------------------------


def _of_document(found: Any) -> Iterator[tuple[str, dict[str, Any]]]:
    """(table, columns) of a document, told by its keys."""
    if isinstance(found, list) and all(isinstance(row, dict) and "id" in row for row in found):
        yield from (("tasks", row) for row in found)
        return
    if not isinstance(found, dict):
        raise UsageError("no store of Claude Flow: neither an object nor a list of tasks")
    if "sessionId" in found:
        yield COPY, found
    elif {"id", "description", "status"} <= found.keys():
        yield "tasks", found
    elif {"id", "type", "status"} <= found.keys():
        yield "agents", found
    elif {"consensus", "sharedMemory"} & found.keys():
        yield from _of_state(found)
    elif found and all(_is_notes(rows) for rows in found.values()):
        yield from (("memory_entries", row) for rows in found.values() for row in rows)
    elif {"tasks", "agents", "claims", "entries"} & found.keys():
        yield from _of_lists(found)
    elif found:
        raise UsageError(f"no store of Claude Flow: it has {', '.join(map(str, found))[:200]}")


def _is_notes(rows: Any) -> bool:
    return isinstance(rows, list) and all(isinstance(row, dict) and "key" in row for row in rows)


def _of_lists(found: dict[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Rows as lists, or as objects by their ids; what else there is stays together."""
    rest = {name: said for name, said in found.items() if name not in _LISTS}
    on_offer = rest.pop("stealable", None)
    for name, table in _LISTS.items():
        said = found.get(name) or ()
        for key, row in said.items() if isinstance(said, dict) else enumerate(said):
            if not isinstance(row, dict):
                yield table, {"key": str(key), "value": row}
                continue
            made = row if _IDS & row.keys() else {"id": str(key), **row}
            if table == "claims" and isinstance(on_offer, dict) and key in on_offer:
                made = {**made, "stealable": on_offer[key]}
            yield table, made
    if rest := {name: said for name, said in rest.items() if said}:
        yield REST, rest


def _of_state(found: dict[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    votes = found.get("consensus") or {}
    for name in ("pending", "history"):
        yield from (("consensus", row) for row in votes.get(name) or ())
    for key, value in (found.get("sharedMemory") or {}).items():
        yield "memory_entries", {"key": key, "value": value, "namespace": "shared"}
    yield (
        REST,
        {name: said for name, said in found.items() if name not in {"consensus", "sharedMemory"}},
    )


def is_plain(columns: dict[str, Any]) -> bool:
    """Whether what a document says beside its rows is only of itself, such as its version."""
    return columns.keys() <= _OF_ITSELF
