"""
Export of a subtree as JSON Lines, CSV or a Markdown outline.

User text is escaped: a title cannot become a formula in a spreadsheet or markup in an outline.
"""

from __future__ import annotations

import csv
import io
import json
import re
from collections.abc import Callable, Iterator
from itertools import chain, islice
from typing import Final, TypedDict, cast

import trio

from capability.ids import WorknodeId
from mesh.core.errors import UsageError
from mesh.core.json_values import value_or_text
from mesh.features.agents.claim_views import ResultView, results_of
from mesh.features.index.subtrees import descendants
from mesh.operations.args import ExportArgs
from mesh.operations.context import Context
from mesh.operations.specs.tree import WORKNODES_MAX
from mesh.worknode.items.view import Views, WorknodeView
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.swarms.batches import batch_of
from mesh.worknode.swarms.inputs import input_details, input_of
from mesh.worknode.syntax.redaction import redacted
from mesh.worknode.syntax.text import Json

TABLE_HINT: Final = "for those of a batch: mesh export --batch KEY --format csv"
#: Items per chunk; other tasks run between chunks.
_CHUNK_ITEMS: Final = 50
#: The most text in one item of the stream.
PART_CHARACTERS: Final = 500_000
#: Leading characters that make a spreadsheet read a cell as a formula, including the full-width
#: forms. An import may trim spaces before them.
#: Source: OWASP, "CSV Injection".
_FORMULA: Final = re.compile(r"[\t\r]|\s*[=+\-@\uff1d\uff0b\uff0d\uff20]")
#: Characters that are special within a line of CommonMark or HTML.
_MARKUP: Final = re.compile(r"([\\`*_\[\]<>&~|$])")
#: Line prefixes that would start a heading, a list or a rule.
_BLOCK_START: Final = re.compile(r"^(\d*)([#+\-.)])")
#: Control characters could manipulate a terminal; line breaks are allowed in a table.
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
    """The number of items exported, and the exported text unless it was streamed."""

    count: int
    text: str | None


class ExportedView(WorknodeView, total=False):
    """An item with its fields, and a task also with its results."""

    result: ResultView | None
    alternates: list[ResultView]
    input: Json
    input_details: str


def exported_view(context: Context, views: Views, item: WorknodeId) -> ExportedView:
    view = cast("ExportedView", views.view(item))
    if view["kind"] not in CLAIMABLE:
        return view
    # Once it is escaped or in a file, a secret can no longer be found.
    return {**view, **redacted(context.node.replica, results_of(context, item))}


def _with_input(context: Context, views: Views, item: WorknodeId) -> ExportedView:
    replica = context.node.replica
    view = exported_view(context, views, item)
    if (text := input_of(replica, item)) is not None:
        view["input"] = redacted(replica, value_or_text(text))
        if details := input_details(replica, item):
            view["input_details"] = details
    return view


async def emit_text(context: Context, text: str) -> None:
    """Send *text* in parts, since one input or result can be longer than a message may be."""
    for at in range(0, len(text), PART_CHARACTERS):
        await context.emit({"text": text[at : at + PART_CHARACTERS]})


def json_line(document: object) -> str:
    # Only JSON's escapes can hold an unpaired surrogate, which an input may have.
    return (
        json.dumps(document, ensure_ascii=False).encode(errors="backslashreplace").decode() + "\n"
    )


async def export(context: Context, args: ExportArgs) -> Export:
    """Export a subtree as JSON Lines, CSV or Markdown; streamed if the caller supports it."""
    top = context.subtree(args["node"])
    below = await descendants(context.node, top)
    items = chain([(0, top)], below)
    count = len(below) + 1
    if not context.has_listener and count > WORKNODES_MAX:
        raise UsageError(
            f"{count} items are too many for one response",
            hint="stream them (Accept: application/x-ndjson), or export a smaller subtree",
        )
    (head, write), parts = _FORMATS[args["format"]], []
    view_of = _with_input if args["format"] == "jsonl" else exported_view
    for begin in range(0, count, _CHUNK_ITEMS):
        await context.node.settled()
        views = context.views()
        chunk = list(islice(items, _CHUNK_ITEMS))
        if args["format"] == "csv" and any(batch_of(context.node.replica, it) for _, it in chunk):
            context.warn(f"this table has no inputs or results; {TABLE_HINT}")
        text = "" if begin else head
        text += write((depth, view_of(context, views, item)) for depth, item in chunk)
        if context.has_listener:
            await emit_text(context, text)
        else:
            parts.append(text)
        await trio.lowlevel.checkpoint()
    return {"count": count, "text": None if context.has_listener else "".join(parts)}


def _lines(views: Iterator[tuple[int, WorknodeView]]) -> str:
    """Render each item as one line of JSON, in the format of `mesh show --json`."""
    return "".join(json_line(view) for _, view in views)


def _table(views: Iterator[tuple[int, WorknodeView]]) -> str:
    """Render CSV rows. Source: RFC 4180, "Common Format and MIME Type for CSV Files"."""
    out = io.StringIO()
    table = csv.writer(out)
    for _, view in views:
        authorship = {
            "created": view["created"]["at"],
            "created_by": view["created"]["by"],
            "updated": view["updated"]["at"],
            "updated_by": view["updated"]["by"],
        }
        row = {**view["fields"], **view, **authorship}
        table.writerow([cell(row.get(name)) for name in _COLUMNS])
    return out.getvalue()


def cell(value: Json) -> str | float | None:
    """Convert a value to a cell that a spreadsheet displays and never evaluates."""
    if value is None or isinstance(value, int | float):
        return value
    if isinstance(value, list):
        value = ", ".join(
            member if isinstance(member, str) else json.dumps(member) for member in value
        )
    text = str(value)
    return ("'" if _FORMULA.match(text) else "") + text.translate(_CONTROLS)


def _outline(views: Iterator[tuple[int, WorknodeView]]) -> str:
    """Render a nested Markdown list, with checkboxes for tasks."""
    lines = []
    for depth, view in views:
        line = " ".join(str(view["title"] or view["short"]).translate(_CONTROLS).split())
        title = _BLOCK_START.sub(r"\1\\\2", _MARKUP.sub(r"\\\1", line))
        status = view["status"]
        box = ""
        if view["kind"] in CLAIMABLE:
            box = "[x] " if status == "completed" else "[ ] "
        suffix = (
            ""
            if status is None or status in {"pending", "completed"}
            else f" ({status.replace('_', ' ')})"
        )
        lines.append(f"{'  ' * depth}- {box}{title}{suffix}\n")
    return "".join(lines)


#: For each format, its header and the function that renders (depth, item) pairs.
_FORMATS: Final[dict[str, tuple[str, Callable[[Iterator[tuple[int, WorknodeView]]], str]]]] = {
    "jsonl": ("", _lines),
    "csv": (",".join(_COLUMNS) + "\r\n", _table),
    "md": ("", _outline),
}
