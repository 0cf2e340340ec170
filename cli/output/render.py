"""Helpers for text output: tables, truncation, names and durations."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

UNKNOWN: Final = "-"
_TITLE_CHARACTERS: Final = 60
#: Anything but Latin letters and the symbols that commands print, which all take one cell.
_MAYBE_WIDE: Final = "[^\0-\u02ff\u2010-\u2027✓→█]"


def cell_width(text: str) -> int:
    """The number of terminal cells that *text* takes."""
    if text.isascii() or not re.search(_MAYBE_WIDE, text):
        return len(text)
    import wcwidth  # noqa: PLC0415 - slow to import

    return wcwidth.width(text)


def pad(text: str, width: int) -> str:
    """Return *text* padded with trailing spaces to *width* terminal cells."""
    return text + " " * (width - cell_width(text))


def one_line(value: object) -> str:
    """Return *value* without newlines, so that a user's text cannot pass for a line of output."""
    return str(value).replace("\n", " ")


def peer_name(peer: Mapping[str, Any]) -> str:
    """Return a peer's name, or else its id prefix, or else its address."""
    key = (peer["node_id"] or "")[:8]
    if peer["name"]:
        name = one_line(peer["name"])
        return f"{name} ({key})" if key else name
    return key or peer["address"] or "-"


def table(rows: Iterable[Sequence[object]], header: Sequence[str]) -> str:
    """Format a table whose columns fit their widest cells, truncated to the terminal's width."""
    cells = [[one_line(cell) for cell in row] for row in rows]
    if not cells:
        return ""
    all_rows = [list(header), *cells]
    widths = _widths(all_rows)
    width = terminal_width()
    lines = []
    for row in all_rows:
        line = "  ".join(pad(cell, widths[i]) for i, cell in enumerate(row)).rstrip()
        lines.append(truncate(line, width))
    return "\n".join(lines)


def fits(rows: Sequence[Sequence[str]], header: Sequence[str]) -> bool:
    """Whether `table` would print these rows without truncation."""
    widths = _widths([header, *rows])
    return sum(widths) + 2 * (len(widths) - 1) <= terminal_width()


def _widths(rows: Sequence[Sequence[str]]) -> list[int]:
    return [max(map(cell_width, column)) for column in zip(*rows, strict=True)]


def terminal_width() -> int:
    """Return the terminal's columns, or a huge number if the output goes elsewhere."""
    # Like `shutil.get_terminal_size`, but importing shutil loads the archive modules.
    if (columns := os.environ.get("COLUMNS", "")).isdecimal() and int(columns):
        return int(columns)
    try:
        descriptor = 1 if sys.__stdout__ is None else sys.__stdout__.fileno()
        return os.get_terminal_size(descriptor).columns or sys.maxsize
    except ValueError, OSError:
        # There is no terminal, as in `mesh history X | grep`: nothing is cut.
        return sys.maxsize


def or_dash(value: object, unit: str = "") -> str:
    """Format *value* with its unit, or a dash if it is unknown."""
    return UNKNOWN if value is None or value == "" else f"{one_line(value)}{unit}"


def truncate(text: str, width_max: int = _TITLE_CHARACTERS) -> str:
    """Shorten *text* to at most *width_max* terminal cells, never within a character."""
    return text if cell_width(text) <= width_max else _head(text, width_max - 1) + "…"


def _head(text: str, room: int) -> str:
    if not re.search(_MAYBE_WIDE, text):
        return text[:room]
    import wcwidth  # noqa: PLC0415 - slow to import

    head = ""
    for grapheme in wcwidth.iter_graphemes(text):
        room -= cell_width(grapheme)
        if room < 0:
            break
        head += grapheme
    return head


def wrap(line: str, width: int) -> list[str]:
    """
    Break *line* into lines of at most *width* cells, between words where that is possible.

    The further lines are indented by two more cells than the first.
    """
    if cell_width(line) <= width:
        return [line]
    text = line.lstrip(" ")
    indent = min(len(line) - len(text), width // 4)
    lines = list[str]()
    start = " " * indent
    while cell_width(text) > (room := max(2, width - len(start))):
        head = _head(text, room) or text[0]
        if text[len(head) : len(head) + 1] != " " and " " in head:
            head = head.rpartition(" ")[0]
        lines.append(start + head.rstrip(" "))
        text = text[len(head) :].lstrip(" ")
        start = " " * (indent + 2)
    return [*lines, start + text] if text else lines


def seconds_since(at: str) -> float:
    """Return the seconds since an ISO timestamp."""
    from datetime import datetime  # noqa: PLC0415 - most answers need none

    moment = datetime.fromisoformat(at)
    return (datetime.now(moment.tzinfo) - moment).total_seconds()


def titled(task: Mapping[str, object]) -> str:
    """Return a task's title on one line. Its tenant comes first, since a long title is cut."""
    return one_line(f"{task['tenant']} › {task['title']}" if "tenant" in task else task["title"])


def short(worknode: Mapping[str, object]) -> str:
    """Return the abbreviated id by which a task or other item is shown."""
    return str(worknode.get("short") or str(worknode["id"])[:8])


def done(verb: str, worknode: Mapping[str, object]) -> str:
    """Format the confirmation of a change to an item: `✓ VERB ID  TITLE`."""
    return f"✓ {verb} {short(worknode)}  {one_line(worknode['title'])}"
