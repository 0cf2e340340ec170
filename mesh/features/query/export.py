"""
All that there is as text for other programs: JSON lines, a table for spreadsheets, an outline.

What people have written stays text there: a title that begins like a formula is none in a
spreadsheet, and markup in a title is none in an outline.
"""

from __future__ import annotations

import csv
import io
import json
import re
from collections.abc import Callable, Iterator
from typing import Final, TypedDict

import trio

from mesh.core.errors import UsageError
from mesh.operations.args import ExportArgs
from mesh.operations.context import Context
from mesh.operations.specs.worknodes import WORKNODES_MAX
from mesh.worknode.record import CLAIMABLE
from mesh.worknode.resolve import resolve
from mesh.worknode.text import Json
from mesh.worknode.view import WorknodeView, walk

#: Worknodes of one part; after each others get their turn.
_PART: Final = 50
#: A spreadsheet takes a text that begins so for a formula, also in the wide forms of East Asia.
#: Source: OWASP, "CSV Injection".
_FORMULA: Final = re.compile(r"[=+\-@\t\r\uff1d\uff0b\uff0d\uff20]")
#: What means something within a line of CommonMark or HTML.
_MARKUP: Final = re.compile(r"([\\`*_\[\]<>&~|$])")
#: What makes a heading, a list or a rule of a line that begins so.
_BEGINNING: Final = re.compile(r"^(\d*)([#+\-.)])")
#: Controls steer whatever shows them; a table may have line breaks.
_CONTROLS: Final = dict.fromkeys({*range(32), *range(127, 160)} - {*map(ord, "\t\n")}, "\ufffd")
_COLUMNS: Final = (
    "id",
    "kind",
    "title",
    "status",
    "priority",
    "path",
    "labels",
    "assignees",
    "due",
    "progress",
    "created",
    "created_by",
    "updated",
    "updated_by",
    "description",
)


class Export(TypedDict):
    """The number of Worknodes exported, and the text unless it was streamed."""

    count: int
    text: str | None


async def export(context: Context, args: ExportArgs) -> Export:
    """Stream a subtree in parts, or return it whole if the caller cannot receive a stream."""
    replica = context.node.replica
    top = resolve(replica, args["node"]) if args["node"] else replica.store.root
    # At once, so that a move meanwhile can neither hide a Worknode nor show it twice.
    every = [(0, top), *walk(replica.store, top)]
    if not context.has_listener and len(every) > WORKNODES_MAX:
        raise UsageError(
            f"{len(every)} Worknodes are too many for one answer",
            hint="take them as they come (Accept: application/x-ndjson), or a part of the tree",
        )
    (head, write), parts = _FORMS[args["format"]], []
    for begin in range(0, len(every), _PART):
        await context.node.settled()
        views = context.views()
        some = every[begin : begin + _PART]
        text = "" if begin else head
        text += write((depth, views.view(worknode_id)) for depth, worknode_id in some)
        if context.has_listener:
            await context.emit({"text": text})
        else:
            parts.append(text)
        await trio.lowlevel.checkpoint()
    return {"count": len(every), "text": None if context.has_listener else "".join(parts)}


def _lines(views: Iterator[tuple[int, WorknodeView]]) -> str:
    """Each as `mesh show --json` has it."""
    return "".join(json.dumps(view, ensure_ascii=False) + "\n" for _, view in views)


def _table(views: Iterator[tuple[int, WorknodeView]]) -> str:
    """Source: RFC 4180, "Common Format and MIME Type for CSV Files"."""
    out = io.StringIO()
    table = csv.writer(out)
    for _, view in views:
        stamps = {
            "created": view["created"]["at"],
            "created_by": view["created"]["by"],
            "updated": view["updated"]["at"],
            "updated_by": view["updated"]["by"],
        }
        row = {**view["fields"], **view, **stamps}
        table.writerow([_cell(row.get(name)) for name in _COLUMNS])
    return out.getvalue()


def _cell(value: Json) -> str | float | None:
    """A value as a spreadsheet shows it, and never runs it."""
    if value is None or isinstance(value, int | float):
        return value
    if isinstance(value, list):
        value = ", ".join(one if isinstance(one, str) else json.dumps(one) for one in value)
    text = str(value)
    return ("'" if _FORMULA.match(text) else "") + text.translate(_CONTROLS)


def _outline(views: Iterator[tuple[int, WorknodeView]]) -> str:
    """A list in a list, with boxes for tasks."""
    found = []
    for depth, view in views:
        line = " ".join(str(view["title"] or view["short"]).translate(_CONTROLS).split())
        title = _BEGINNING.sub(r"\1\\\2", _MARKUP.sub(r"\\\1", line))
        status = view["status"]
        box = ""
        if view["kind"] in CLAIMABLE:
            box = "[x] " if status == "completed" else "[ ] "
        said = (
            ""
            if status is None or status in {"pending", "completed"}
            else f" ({status.replace('_', ' ')})"
        )
        found.append(f"{'  ' * depth}- {box}{title}{said}\n")
    return "".join(found)


#: What stands before everything, and how some Worknodes with their depth are written.
_FORMS: Final[dict[str, tuple[str, Callable[[Iterator[tuple[int, WorknodeView]]], str]]]] = {
    "jsonl": ("", _lines),
    "csv": (",".join(_COLUMNS) + "\r\n", _table),
    "md": ("", _outline),
}
