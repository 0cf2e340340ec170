"""
SQL queries on a copy of the tree, in plain tables.

The copy is made for each query, or saved as a file for DB Browser, pandas or datasette. Changes to
it never reach the mesh. The query runs in a child process with limited memory and time.

A query's copy has only the tables and columns that the query names. Keeping a whole copy up to date
instead would leave each text in one more file, which redactions and prunings would have to clean.
"""

from __future__ import annotations

import json
import os
import re
import sqlite3
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from itertools import chain
from pathlib import Path
from typing import Any, Final, TypedDict

import trio

from capability.ids import WorknodeId
from crdt.classes import field, frozen
from mesh.core.errors import Conflict, StorageError, Unavailable, UsageError
from mesh.core.progress import report_progress
from mesh.features.agents.claim_views import results_of
from mesh.features.index.service import Index, current_index
from mesh.features.index.spent import parameters
from mesh.features.index.subtrees import Listing, descendants, visit
from mesh.features.query import sql_process
from mesh.features.query.listing import each_view
from mesh.operations.args import SqlArgs
from mesh.operations.context import Context
from mesh.storage.mounts import temporary_folder
from mesh.worknode.items.view import LazyView
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.swarms.inputs import joined_text
from mesh.worknode.syntax.redaction import redacted
from mesh.worknode.syntax.text import Json, id_bytes, id_text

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
#: The table that each name stands for.
_SOURCES: Final = {
    "worknodes": "worknodes",
    "tasks": "worknodes",
    "fields": "fields",
    "links": "fields",
    "comments": "comments",
    "results": "results",
}
#: The columns of `worknodes`, from an item's depth and view.
_COLUMNS: Final[Mapping[str, Callable[[int, LazyView], Json]]] = {
    "id": lambda _, view: view["id"],
    "short": lambda _, view: view["short"],
    "kind": lambda _, view: view["kind"],
    "title": lambda _, view: view["title"],
    "status": lambda _, view: view["status"],
    "priority": lambda _, view: view["priority"],
    "parent": lambda _, view: view["parent"],
    "path": lambda _, view: view["path"],
    "depth": lambda depth, _: depth,
    "children": lambda _, view: view["children"],
    "due": lambda _, view: view["fields"].get("due"),
    "estimate_s": lambda _, view: view["fields"].get("estimate"),
    "created_at": lambda _, view: view["created"]["at"],
    "created_by": lambda _, view: view["created"]["by"],
    "updated_at": lambda _, view: view["updated"]["at"],
    "updated_by": lambda _, view: view["updated"]["by"],
}
_INDEXED_COLUMNS: Final = frozenset({"id", "kind", "status", "parent", "depth"})
#: The ways in which SQL reads a column without naming it: `*`, `NATURAL JOIN` and `IN table`.
_READS_UNNAMED: Final = re.compile(r"\*|natural|in\b(?<![a-z_]in)(?!\s*\()")


Cell = str | int | float | None
#: New rows by their table.
_Rows = defaultdict[str, list[tuple[Cell, ...]]]


@frozen
class _Needs:
    """The tables to fill, and the columns of `worknodes`."""

    tables: frozenset[str] = frozenset(_SOURCES.values())
    columns: frozenset[str] = frozenset(_COLUMNS)

    @classmethod
    def of(cls, query: str) -> _Needs:
        """Return at least what *query* reads. A name in a string or a comment counts too."""
        text = query.lower().replace("count(*)", "")
        tables = frozenset(table for name, table in _SOURCES.items() if name in text)
        if _READS_UNNAMED.search(text):
            return cls(tables)
        # The view `tasks` selects by kind, and SQLite may read the rows by either index.
        named = (name for name in _COLUMNS if name in text)
        return cls(tables, frozenset({"id", "kind", "parent", *named}))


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
            await _copy(context, path, _Needs.of(query))
            result = await _query(path, query)
    if len(result["rows"]) > ROWS_MAX:
        del result["rows"][ROWS_MAX:]
        context.warn(f"only the first {ROWS_MAX:,} rows are returned; {_USE_SAVE}")
    return result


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
        count = await _copy(context, path, _Needs())
        cleanup.pop_all()
    return {"columns": [], "rows": [], "file": str(path), "worknodes": count}


async def _copy(context: Context, path: Path, needs: _Needs) -> int:
    """Copy what is needed of the tree into a new database, and return the number of items read."""
    root = context.node.replica.store.root
    is_in_index = needs.tables == {"worknodes"} and needs.columns <= _INDEXED_COLUMNS
    below = await descendants(context.node, root) if needs.tables and not is_in_index else Listing()
    total = len(below) + 1
    with closing(sqlite3.connect(path, isolation_level=None, check_same_thread=False)) as database:
        database.executescript(
            f"PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; {_TABLES} BEGIN"
        )
        rows = _Rows(list)
        copied = 0
        async for depth, view in each_view(context, chain([(0, root)], below), make=LazyView):
            _add_rows(context, rows, needs, depth, view)
            if (copied := copied + 1) % _INSERT_BATCH == 0:
                await trio.to_thread.run_sync(_insert, database, rows)
                rows.clear()
                report_progress(f"copying the tree: {copied:,} of {total:,} items")
        await trio.to_thread.run_sync(_insert, database, rows)
        if is_in_index:
            await _copy_from_index(await current_index(context.node), database)
        # `executescript` first commits the open transaction.
        await trio.to_thread.run_sync(database.executescript, _INDEXES)
    return total


async def _copy_from_index(index: Index, database: sqlite3.Connection) -> None:
    """Add the `_INDEXED_COLUMNS` of the items below the root, ten times as fast as from views."""
    insert = "INSERT INTO worknodes (id, kind, status, parent, depth) VALUES (?, ?, ?, ?, ?)"

    def add(depth: int, row: Sequence[Any]) -> None:
        item, kind, facts, parent = row
        status = index.facts(facts).status
        database.execute(insert, (id_text(item), kind, status, id_text(parent), depth))

    await visit(index, index.node.replica.store.root, "id, kind, facts, parent", add)


def _add_rows(context: Context, rows: _Rows, needs: _Needs, depth: int, view: LazyView) -> None:
    item = view["id"]
    if "worknodes" in needs.tables:
        cells = (
            read(depth, view) if it in needs.columns else None for it, read in _COLUMNS.items()
        )
        rows["worknodes"].append(tuple(map(_to_cell, cells)))
    if "fields" in needs.tables:
        rows["fields"] += [(item, *pair) for pair in _values(view["fields"])]
    if "comments" in needs.tables:
        rows["comments"] += [
            (item, comment.get("at"), comment.get("author"), comment.get("text"))
            for comment in view["fields"].get("comments") or ()
        ]
    if "results" in needs.tables and view["kind"] in CLAIMABLE:
        rows["results"] += [(item, *cells) for cells in _result(context, view.node)]


def _result(context: Context, task: WorknodeId) -> Iterator[tuple[Cell, ...]]:
    """Yield the task's result if it has one. A result of several lines has its text too."""
    replica = context.node.replica
    # Once it is in a file, a secret can no longer be found.
    if result := redacted(replica, results_of(context, task)["result"]):
        text = result["text"]
        if document := id_bytes(result["document"] or ""):
            text = redacted(replica, joined_text(replica, document, "body"))
        yield result["at"], result["by"], text, result["document"]


def _insert(database: sqlite3.Connection, rows: _Rows) -> None:
    for table, values in rows.items():
        if values:
            insert = f"INSERT INTO {table} VALUES ({parameters(values[0])})"  # noqa: S608 - constants
            database.executemany(insert, values)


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
        "rows": ROWS_MAX + 1,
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
