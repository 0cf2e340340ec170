"""
What `mesh export --format csv` wrote and people have edited: each change goes where it belongs.

The table is compared with what the same export would say now, so only what was edited is written.
What others have changed since the export is left to them, field by field.
"""

from __future__ import annotations

import csv
import json
import re
from collections.abc import Iterator
from contextlib import suppress
from io import StringIO
from typing import Any, Final

from attrs import asdict, define, field

from cli.app import App
from cli.commands.export import EXPORT_S_MAX
from mesh.core.errors import Conflict, MeshError, NotFound, UsageError
from mesh.features.imports.items import Item
from mesh.features.imports.lists.texts import Names, decoded
from mesh.node.clock import wall_ms
from mesh.operations.local_time import LocalZone
from mesh.operations.specs.worknodes import ENTRIES_MAX
from mesh.worknode.dates import parse_instant
from mesh.worknode.fuzzy_match import choice_of, priority_of
from mesh.worknode.kinds import TASK_STATUSES
from mesh.worknode.record import CLAIMABLE
from mesh.worknode.text import iso

#: Columns by which such a table is known.
_KNOWN: Final = frozenset({"id", "kind", "path", "updated"})
#: Columns that people may change; the others say what is.
_EDITED: Final = (
    *("title", "status", "priority", "labels", "assignees", "due", "progress", "description"),
)
_LISTS: Final = frozenset({"labels", "assignees"})
_STAMP: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z")
#: An apostrophe that keeps a spreadsheet from taking a text for a formula.
_GUARD: Final = re.compile(r"^'(?=[=+\-@])")

Row = dict[str, str]


@define
class _Told:
    """What became of the rows, as every import says it."""

    dry_run: bool
    #: The top of the tree: there is no folder of this import.
    root: str
    created: int = 0
    updated: int = 0
    unchanged: int = 0
    superseded: int = 0
    absent: list[str] = field(factory=list)
    skipped: list[dict[str, Any]] = field(factory=list)
    warnings: list[dict[str, Any]] = field(factory=list)


def table_of(data: bytes) -> list[tuple[int, Row]]:
    """The rows of an exported table, each with the line on which it ends; none of another one."""
    text = decoded(data)
    for delimiter in ",;\t":
        reader = csv.DictReader(StringIO(text), delimiter=delimiter)
        if set(reader.fieldnames or ()) >= _KNOWN:
            return [(reader.line_num, _clean(row)) for row in reader]
    return []


def _clean(row: dict[Any, Any]) -> Row:
    return {name: (cell or "").strip() for name, cell in row.items() if name}


def bring_back(app: App, data: bytes, where: dict[str, Any]) -> dict[str, Any] | None:
    """Write what was edited; None if this is no table of Worknodes that are here."""
    rows = table_of(data)
    if not rows:
        return None
    parts: list[bytes] = []
    app.call(
        "export",
        {"format": "csv"},
        timeout_s=EXPORT_S_MAX,
        told=lambda part: parts.append(part["text"].encode()),
    )
    here = {row["id"]: row for _, row in table_of(b"".join(parts))}
    if not any(row["id"] in here for _, row in rows):
        return None
    # A new row names where it is to stand, or a task beside which that is.
    tasks = {row["path"] for row in here.values() if row["kind"] in CLAIMABLE}
    told, names = _Told(where["dry_run"], next(iter(here))), Names()
    for line, row in rows:
        try:
            if row["id"] in here:
                _update(app, told, line, row, here[row["id"]])
            elif row["id"]:
                raise UsageError(f"{row['id'][:8]} is not here, or archived")
            elif row.get("title"):
                path = row["path"].rpartition("/")[0] if row["path"] in tasks else row["path"]
                _create(app, told, row, path or where["under"], names.of(row["title"]))
        except MeshError as error:
            told.skipped.append({"line": line, "reason": f"{error.message}; {error.hint}"})
    return asdict(told)


def lines_of(data: bytes) -> bytes:
    """The table of another mesh as the lines that `mesh export` has; empty if it is none."""
    rows = [row for _, row in table_of(data) if row["id"]]
    ids = {row["path"]: row["id"] for row in rows}
    lines = []
    for row in rows:
        path = row["path"].rpartition("/")[0]
        row |= {name: _meant(name, row.get(name, "")) for name in _EDITED}
        fields = {name: value for name, value in _fields(row, [*_EDITED]) if value}
        for name in {"priority", "progress"} & fields.keys():
            fields[name] = int(fields[name]) if fields[name].isdecimal() else None
        view = {
            "id": row["id"],
            "short": row["id"][:8],
            "kind": row["kind"],
            "title": fields.get("title"),
            # What stands in a mesh without being its root has something above it.
            "parent": ids.get(path, path or None),
            "status": row["status"] or None,
            "fields": fields,
            "created": {"at": row.get("created")},
        }
        lines.append(json.dumps(view))
    return "\n".join(lines).encode()


def refuse_own(app: App, items: list[Item]) -> None:
    """Raise Conflict where the lines of an export would stand beside what they were made from."""
    with suppress(NotFound):
        if items and app.call("show", {"node": items[0].id}):
            raise Conflict(
                f"{items[0].title!r:.80} and the others are in this mesh already",
                hint="to change many at once, edit a table: mesh export --format csv",
            )


def _update(app: App, told: _Told, line: int, row: Row, now: Row) -> None:
    edited = [name for name in _EDITED if _meant(name, row.get(name, now[name])) != now[name]]
    if edited and row["updated"] != now["updated"]:
        for name in sorted(_written_since(app, row).intersection(edited)):
            edited.remove(name)
            reason = f"{now['title']}: {name} was changed here since the export, and is left so"
            told.warnings.append({"line": line, "reason": reason})
    if not edited:
        told.unchanged += 1
        return
    if not told.dry_run:
        given = {"node": row["id"], "set": list(_fields(row, edited))}
        app.call("update", given, is_write=not told.updated)
    told.updated += 1


def _meant(name: str, cell: str) -> str:
    """A cell as the export would have it, so that what was said in other words is no change."""
    with suppress(UsageError):
        if name == "due" and cell:
            return iso(parse_instant(cell, wall_ms(), LocalZone()))
        if name == "priority" and (number := priority_of(cell)) is not None:
            return str(number)
        if name == "status":
            return choice_of(cell, TASK_STATUSES) or cell
    return ", ".join(_members(cell)) if name in _LISTS else cell


def _members(cell: str) -> list[str]:
    return sorted({one for part in cell.split(",") if (one := part.strip())})


def _create(app: App, told: _Told, row: Row, under: str | None, key: str) -> None:
    """A row without an id is new; its key keeps a second import from making it again."""
    filled = [name for name in _EDITED if row.get(name) and name != "title"]
    given = {
        "title": _GUARD.sub("", row["title"]),
        "kind": row["kind"] or "task",
        "under": under,
        "key": key,
        "set": list(_fields(row, filled)),
    }
    existed = False if told.dry_run else app.call("create", given)["existed"]
    told.created += not existed
    told.unchanged += existed


def _fields(row: Row, names: list[str]) -> Iterator[list[Any]]:
    for name in names:
        if name in _LISTS:
            yield [name, _members(row[name])]
        else:
            yield [name, _GUARD.sub("", row[name]) or None]


def _written_since(app: App, row: Row) -> set[str]:
    """The fields that somebody has written after the export."""
    if not _STAMP.fullmatch(row["updated"]):
        raise UsageError(
            f"updated is {row['updated']!r:.40}, and not what was exported",
            hint="have the spreadsheet keep that column as text",
        )
    writes = app.call("history", {"node": row["id"], "limit": ENTRIES_MAX})
    later = (one["field"] for one in writes if one["at"] > row["updated"] and one["field"])
    return {name.rpartition(":")[2] for name in later}
