"""
SQL queries on a copy of the tree, in plain tables.

The copy is made for each query, or saved as a file for DB Browser, pandas or datasette. Changes to
it never reach the mesh. The query runs in a child process with limited memory and time.
"""

from __future__ import annotations

import json
import os
import sqlite3
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final, TypedDict

import trio

from capability.ids import WorknodeId
from crdt.classes import field, frozen
from mesh.core.errors import Conflict, StorageError, Unavailable, UsageError
from mesh.features.index.subtrees import descendants
from mesh.features.query import sql_process
from mesh.features.query.export import ExportedView, exported_view
from mesh.features.query.listing import each_view
from mesh.operations.args import SqlArgs
from mesh.operations.context import Context
from mesh.storage.mounts import temporary_folder
from mesh.worknode.inputs import joined_text
from mesh.worknode.redaction import redacted
from mesh.worknode.text import Json, id_bytes
from mesh.worknode.view import Views, WorknodeView

#: Limits of one query: its result, its running time, and the memory that SQLite may allocate.
ROWS_MAX: Final = 10_000
RESULT_BYTES_MAX: Final = 16 * 1024 * 1024
QUERY_S_MAX: Final = 10.0
MEMORY_BYTES_MAX: Final = 256 * 1024 * 1024
#: Queries that run at once; further ones wait.
QUERIES_MAX: Final = 2
_INSERT_BATCH: Final = 500
_USE_SAVE: Final = "narrow the query, or query a copy with your own tools: mesh sql --save FILE"

_TABLES: Final = """
CREATE TABLE worknodes (id TEXT PRIMARY KEY, short TEXT, kind TEXT, title TEXT, status TEXT,
  priority INTEGER, parent TEXT, path TEXT, depth INTEGER, children INTEGER, due TEXT,
  estimate_s INTEGER, created_at TEXT, created_by TEXT, updated_at TEXT, updated_by TEXT);
CREATE TABLE fields (node TEXT, name TEXT, value);
CREATE TABLE comments (node TEXT, at TEXT, author TEXT, text TEXT);
CREATE TABLE results (node TEXT, at TEXT, author TEXT, text TEXT, document TEXT);
"""
_INDEXES: Final = """
CREATE INDEX fields_of ON fields (node, name);
CREATE INDEX worknodes_below ON worknodes (parent);
CREATE VIEW tasks AS SELECT * FROM worknodes WHERE kind IN ('task', 'subtask');
CREATE VIEW links AS SELECT node, name, value AS other FROM fields
  WHERE name IN ('depends_on', 'blocks', 'related', 'discovered_from', 'also_child_of');
"""


Cell = str | int | float | None


class SqlResult(TypedDict):
    """The rows that a query returned."""

    columns: list[str]
    rows: list[list[Cell]]


class SavedDatabase(SqlResult):
    """
    The result of `mesh sql --save`: the new SQLite file's path and its number of items.

    No query was run, so the inherited list of result `rows` is empty.
    """

    file: str
    worknodes: int


@frozen
class _Queries:
    """The limit on how many SQL queries one node runs at a time."""

    limiter: trio.CapacityLimiter = field(factory=lambda: trio.CapacityLimiter(QUERIES_MAX))


async def sql(context: Context, args: SqlArgs) -> SqlResult | SavedDatabase:
    """Run an SQL query on a temporary SQLite copy of the tree, or save that copy as a file."""
    query = args["query"]
    save = args["save"]
    if query is None and save is not None:
        return await _save(context, Path(save))
    if save is not None:
        raise UsageError(
            "a query cannot be combined with --save, which writes all items to a SQLite file",
            hint="omit either the query or --save",
        )
    if query is None:
        raise UsageError(
            "no SQL query was given",
            hint='use --save FILE, or pass one: mesh sql "SELECT * FROM tasks"',
        )
    async with context.services.get(_Queries).limiter:
        parent = temporary_folder(context.node.home.path)
        with tempfile.TemporaryDirectory(prefix="mesh-sql-", dir=parent) as folder:
            path = Path(folder) / "mesh.db"
            await _copy(context, path)
            return await _query(path, query)


async def _save(context: Context, path: Path) -> SavedDatabase:
    try:
        os.close(os.open(path, os.O_CREAT | os.O_EXCL, 0o600))
    except FileExistsError:
        raise Conflict(
            f"{path} already exists", hint="choose another file name, or remove that file"
        ) from None
    except OSError as error:
        raise StorageError(
            f"cannot write {path}: {error.strerror}", hint="choose another path"
        ) from error
    with ExitStack() as cleanup:
        cleanup.callback(path.unlink)
        count = await _copy(context, path)
        cleanup.pop_all()
    return {"columns": [], "rows": [], "file": str(path), "worknodes": count}


async def _copy(context: Context, path: Path) -> int:
    """Copy all items of the tree into a new database, and return their number."""
    root = context.node.replica.store.root
    below = await descendants(context.node, root)
    worknodes = chain([(0, root)], below)
    with closing(sqlite3.connect(path, isolation_level=None, check_same_thread=False)) as database:
        database.executescript(
            f"PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; {_TABLES} BEGIN"
        )
        batch: list[tuple[int, ExportedView]] = []
        async for row in each_view(context, worknodes, make=partial(_with_result_text, context)):
            batch.append(row)
            if len(batch) >= _INSERT_BATCH:
                await trio.to_thread.run_sync(_insert, database, batch)
                batch = []
        await trio.to_thread.run_sync(_insert, database, batch)
        # `executescript` first commits the open transaction.
        await trio.to_thread.run_sync(database.executescript, _INDEXES)
    return len(below) + 1


def _with_result_text(context: Context, views: Views, item: WorknodeId) -> ExportedView:
    """Return the item's view, in which a result of several lines has its text too."""
    replica = context.node.replica
    view = exported_view(context, views, item)
    result = view.get("result")
    if result and (document := id_bytes(result["document"] or "")):
        view["result"] = {
            **result,
            "text": redacted(replica, joined_text(replica, document, "body")),
        }
    return view


def _insert(database: sqlite3.Connection, views: list[tuple[int, ExportedView]]) -> None:
    database.executemany(
        f"INSERT INTO worknodes VALUES ({', '.join('?' * 16)})",  # noqa: S608 - question marks
        [_row(depth, view) for depth, view in views],
    )
    values = [(view["id"], *pair) for _, view in views for pair in _values(view["fields"])]
    database.executemany("INSERT INTO fields VALUES (?, ?, ?)", values)
    comments = [
        (view["id"], comment.get("at"), comment.get("author"), comment.get("text"))
        for _, view in views
        for comment in view["fields"].get("comments") or ()
    ]
    database.executemany("INSERT INTO comments VALUES (?, ?, ?, ?)", comments)
    results = [
        (view["id"], result["at"], result["by"], result["text"], result["document"])
        for _, view in views
        if (result := view.get("result"))
    ]
    database.executemany("INSERT INTO results VALUES (?, ?, ?, ?, ?)", results)


def _row(depth: int, view: WorknodeView) -> tuple[Cell, ...]:
    plain = ("id", "short", "kind", "title", "status", "priority", "parent", "path")
    fields = view["fields"]
    created = view["created"]
    updated = view["updated"]
    return (
        *map(_to_cell, map(view.get, plain)),
        *(depth, view["children"], _to_cell(fields.get("due")), _to_cell(fields.get("estimate"))),
        *(created["at"], created["by"], updated["at"], updated["by"]),
    )


def _values(fields: Mapping[str, Json]) -> Iterator[tuple[str, Cell]]:
    """Yield (field, value) pairs, with one pair for each member of a set."""
    for name, value in fields.items():
        if name != "comments":
            for member in value if isinstance(value, list) else (value,):
                yield name, _to_cell(member)


def _to_cell(value: Json) -> Json:
    if isinstance(value, dict | list):
        return json.dumps(value, ensure_ascii=False)
    # SQLite's integers have 64 bits.
    return str(value) if isinstance(value, int) and abs(value) >= 2**63 else value


async def _query(path: Path, query: str) -> SqlResult:
    request = {
        "uri": path.as_uri() + "?mode=ro",
        "query": query,
        "rows": ROWS_MAX,
        "result_bytes": RESULT_BYTES_MAX,
        "memory_bytes": MEMORY_BYTES_MAX,
        "seconds": QUERY_S_MAX,
    }
    with trio.move_on_after(QUERY_S_MAX) as time_limit:
        child = await trio.run_process(
            [sys.executable, "-I", "-S", sql_process.__file__],
            stdin=json.dumps(request).encode(),
            capture_stdout=True,
            capture_stderr=True,
            check=False,
        )
    if time_limit.cancelled_caught:
        raise Unavailable(f"the query took longer than {QUERY_S_MAX:g} s", hint=_USE_SAVE)
    if child.returncode:
        detail = child.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise Unavailable(
            f"the subprocess that ran the SQL query exited with code {child.returncode}: {detail}",
            hint=_USE_SAVE,
        )
    reply = await trio.to_thread.run_sync(json.loads, child.stdout)
    if "too_large" in reply:
        raise UsageError(
            f"the query needs more than {MEMORY_BYTES_MAX >> 20} MiB of memory, or produces more "
            f"than {RESULT_BYTES_MAX >> 20} MiB",
            hint=_USE_SAVE,
        )
    if "error" in reply:
        raise UsageError(
            f"SQLite rejected the query: {reply['error']}",
            hint="use a single SELECT; the tables are worknodes, tasks, fields, comments and links",
        )
    return {"columns": reply["columns"], "rows": reply["rows"]}
