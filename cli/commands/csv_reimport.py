"""
Importing the table of `mesh export --format csv` after it was edited in a spreadsheet.

The table is compared with a fresh export, so only edited cells are written. A field that has
changed in the mesh since the export keeps that change.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Iterator
from contextlib import suppress
from io import StringIO
from typing import Any, Final

from attrs import asdict, define, field

from cli.app import App
from cli.commands.export import EXPORT_S_MAX
from mesh.core.errors import Conflict, MeshError, NotFound, Pruned, UsageError
from mesh.features.imports.items import Item, TitleKeys
from mesh.features.imports.lists import ParsedList
from mesh.features.imports.lists.exported import read_views
from mesh.features.imports.lists.texts import decoded
from mesh.node.clock import wall_ms
from mesh.operations.local_time import LocalZone
from mesh.operations.specs.tree import ENTRIES_MAX
from mesh.worknode.items.kinds import TASK_STATUSES
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.syntax.dates import parse_instant
from mesh.worknode.syntax.fuzzy_match import choice_of, priority_of
from mesh.worknode.syntax.text import iso

#: Columns by which such a table is recognized.
_REQUIRED: Final = frozenset({"id", "kind", "path", "updated"})
_EDITABLE: Final = (
    *("title", "status", "priority", "labels", "assignees", "due", "progress", "description"),
)
_EXPORTED: Final = _REQUIRED | {*_EDITABLE, "created", "created_by", "updated_by"}
_LISTS: Final = frozenset({"labels", "assignees"})
_TIMESTAMP: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z")
#: An apostrophe that keeps a spreadsheet from reading text as a formula.
_GUARD: Final = re.compile(r"^'(?=\s*[=+\-@\uff1d\uff0b\uff0d\uff20])")

Row = dict[str, str]
#: Rows with the lines on which they end.
Rows = list[tuple[int, Row]]


@define
class _Report:
    """The counts and warnings of a CSV import, with the same keys as any other import's report."""

    dry_run: bool
    #: The root of the tree, as this import has no folder.
    root: str
    created: int = 0
    updated: int = 0
    unchanged: int = 0
    superseded: int = 0
    absent: list[str] = field(factory=list)
    skipped: list[dict[str, Any]] = field(factory=list)
    warnings: list[dict[str, Any]] = field(factory=list)

    def warn(self, line: int, reason: str) -> None:
        self.warnings.append({"line": line, "reason": reason})


def exported_rows(text: str) -> Rows:
    """Parse a file from `mesh export --format csv` into rows; return none for any other file."""
    csv.field_size_limit(max(len(text), csv.field_size_limit()))
    for delimiter in ",;\t":
        reader = csv.DictReader(StringIO(text), delimiter=delimiter)
        if set(reader.fieldnames or ()) >= _REQUIRED:
            rows = ((reader.line_num, _clean(row)) for row in reader)
            return [(line, row) for line, row in rows if any(row.values())]
    return []


def _clean(row: dict[Any, Any]) -> Row:
    surplus = ", ".join(filter(None, row.pop(None, ())))
    cells = {name or "(no heading)": (cell or "").strip() for name, cell in row.items()}
    return cells | ({"(after the last heading)": surplus} if surplus else {})


def _added_cells(row: Row) -> Row:
    return {name: cell for name, cell in row.items() if cell and name not in _EXPORTED}


def apply_edits(app: App, rows: Rows, options: dict[str, Any]) -> dict[str, Any] | None:
    """
    Apply the cells that were edited in an exported CSV file, and return the import report.

    Returns None if none of the rows is an item of this mesh, as for another mesh's export.
    """
    parts: list[str] = []
    app.call(
        "export",
        {"format": "csv"},
        timeout_s=EXPORT_S_MAX,
        on_item=lambda part: parts.append(part["text"]),
    )
    current = {row["id"]: row for _, row in exported_rows(decoded("".join(parts).encode()))}
    if not any(row["id"] in current for _, row in rows):
        return None
    # A new row's path names its parent, or a task to put it beside.
    tasks = {row["path"] for row in current.values() if row["kind"] in CLAIMABLE}
    report = _Report(options["dry_run"], next(iter(current)))
    keys = TitleKeys()
    for name in dict.fromkeys(name for _, row in rows for name in _added_cells(row)):
        report.warn(0, f"the column {name!r:.60} is not part of the export; left out")
    for line, row in rows:
        try:
            if row["id"] in current:
                _update(app, report, line, row, current[row["id"]])
            elif row["id"]:
                raise UsageError(f"the item {row['id'][:8]} is not in this mesh, or is archived")
            elif row.get("title"):
                path = row["path"].rpartition("/")[0] if row["path"] in tasks else row["path"]
                _create(app, report, row, path or options["under"], keys.next(row["title"]))
            else:
                raise UsageError(
                    "the row has no id and no title", hint="give it a title to create a task"
                )
        except MeshError as error:
            reason = "; ".join(filter(None, (error.message, error.hint)))
            report.skipped.append({"line": line, "reason": reason})
    return asdict(report)


def read_foreign(rows: Rows) -> ParsedList:
    """Convert the rows of a CSV file exported from a different mesh to items for import."""
    ids = {row["path"]: row["id"] for _, row in reversed(rows) if row["id"]}
    views = []
    untitled = []
    keys = TitleKeys()
    for line, raw in rows:
        row = raw | {name: _normalized(name, raw.get(name, "")) for name in _EDITABLE}
        if not row["id"] and not row["title"]:
            untitled.append(line)
            continue
        fields = {name: value for name, value in _fields(row, [*_EDITABLE]) if value}
        extra = _added_cells(row)
        for name in {"priority", "progress"} & fields.keys():
            if fields[name].isdecimal():
                fields[name] = int(fields[name])
            else:
                extra[name] = fields.pop(name)
        # The path of a row that was added by hand is that of its parent. Only the root has none.
        path = row["path"].rpartition("/")[0] if row["id"] else row["path"] or "/"
        views.append(
            {
                "id": row["id"] or keys.next(row["title"]),
                "short": row["id"][:8],
                "kind": row["kind"] or "task",
                "title": fields.get("title"),
                "parent": ids.get(path, path or None),
                "status": row["status"] or None,
                "fields": fields | ({"source_extra": extra} if extra else {}),
                "created": {"at": row.get("created")},
                "line": line,
            }
        )
    parsed = read_views(views)
    parsed.extra_columns = {name: None for _, row in rows for name in _added_cells(row)}
    for line in untitled:
        parsed.skip(line, "the row has no id and no title")
    return parsed


def refuse_own(app: App, items: list[Item]) -> None:
    """
    Raise Conflict if the items to import were exported from this same mesh.

    Importing them would create duplicates.
    """
    if not items:
        return
    try:
        found = app.call("show", {"node": items[0].id})
    except MeshError as error:
        # An error from a running node has only its code, and not its class.
        if error.code in {NotFound.code, Pruned.code, UsageError.code}:
            return
        raise
    # An id also names the items that earlier imports have made from it, even ambiguously.
    if found["id"] != items[0].id:
        return
    raise Conflict(
        f"{items[0].title!r:.80} and the other exported items are already in this mesh",
        hint="to change many items at once, edit the output of `mesh export --format csv` and "
        "import that",
    )


def _update(app: App, report: _Report, line: int, row: Row, current: Row) -> None:
    edited: list[str] = [
        name
        for name in _EDITABLE
        if name in row and current[name] not in (row[name], _normalized(name, row[name]))
    ]
    if row["updated"] == current["updated"]:
        # The last part of a path follows the title.
        is_moved = row["path"].rpartition("/")[0] != current["path"].rpartition("/")[0]
        if is_moved or row["kind"] != current["kind"]:
            report.warn(line, f"{current['title']}: path and kind cannot be changed by an import")
    elif edited:
        for name in sorted(_changed_since_export(app, row).intersection(edited)):
            edited.remove(name)
            reason = f"{current['title']}: {name} was changed here since the export; not imported"
            report.warn(line, reason)
    if not edited:
        report.unchanged += 1
        return
    if not report.dry_run:
        arguments = {"node": row["id"], "set": list(_fields(row, edited))}
        app.call("update", arguments, is_write=not report.updated)
    report.updated += 1


def _normalized(name: str, cell: str) -> str:
    """Return a CSV cell as the export would write it, so that a respelling is not an edit."""
    with suppress(UsageError):
        if name == "due" and cell:
            return iso(parse_instant(cell, wall_ms(), LocalZone()))
        if name == "priority" and (number := priority_of(cell)) is not None:
            return str(number)
        if name == "status":
            return choice_of(cell, TASK_STATUSES) or cell
    return ", ".join(_members(cell)) if name in _LISTS else cell


def _members(cell: str) -> list[str]:
    return sorted({member for part in cell.split(",") if (member := part.strip())})


def _create(app: App, report: _Report, row: Row, under: str | None, key: str) -> None:
    """Create a task for a CSV row that has no id. *key* makes a repeated import idempotent."""
    filled = [name for name in _EDITABLE if row.get(name) and name != "title"]
    arguments = {
        "title": _GUARD.sub("", row["title"]),
        "kind": row["kind"] or "task",
        "under": under,
        "key": key,
        "set": list(_fields(row, filled)),
    }
    existed = False if report.dry_run else app.call("create", arguments)["existed"]
    report.created += not existed
    report.unchanged += existed


def _fields(row: Row, names: list[str]) -> Iterator[list[Any]]:
    for name in names:
        if name in _LISTS:
            yield [name, _members(row[name])]
        else:
            yield [name, _GUARD.sub("", row[name]) or None]


def _changed_since_export(app: App, row: Row) -> set[str]:
    """Return the names of the fields of a CSV row's item that changed after it was exported."""
    if not _TIMESTAMP.fullmatch(row["updated"]):
        raise UsageError(
            f"the column `updated` has {row['updated']!r:.40}, which is not the exported value",
            hint="format that column as text, so that the spreadsheet does not change it",
        )
    writes = app.call("history", {"node": row["id"], "limit": ENTRIES_MAX})
    later = (write["field"] for write in writes if write["at"] > row["updated"] and write["field"])
    return {name.rpartition(":")[2] for name in later}
