"""
Lists in Markdown: boxes that are ticked or not, bullets, headings above them, and tables.

If anything has a box, only what has one is a task: other bullets are folders if tasks stand below
them, and else part of the text of what they stand under.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from crdt.classes import define
from mesh.core.errors import UsageError
from mesh.features.imports.items import Item
from mesh.features.imports.lists.tables import read_table
from mesh.features.imports.lists.texts import Names, clean

_BULLET: Final = re.compile(r"(\s*)(?:[-*+•]|\d{1,6}[.)])\s+(?:\[(.?)\](?:\s+|$))?(.*)")
_HEADING: Final = re.compile(r"\s{0,3}(#{1,6})\s+(.*?)\s*#*\s*")
_FENCE: Final = re.compile(r"\s*(```|~~~)")
_RULE: Final = re.compile(r"\s*([-*_=]\s*){3,}")
_ESCAPED: Final = re.compile(r"\\([!-/:-@\[-`{-~])")
_STRUCK: Final = re.compile(r"~~(.+)~~")
_BOXES: Final = {"x": "completed", "✓": "completed", "✔": "completed", "-": "cancelled"}


@define
class _Line:
    """One bullet or heading; *box* is None where there is none."""

    item: Item
    depth: int
    box: str | None
    above: _Line | None = None
    has_tasks: bool = False


def read_outline(text: str) -> list[Item]:
    """
    The tasks of a list, below what they stand under.

    Raises:
        UsageError: There is no list in it.
    """
    lines = list(_lines(text))
    with_boxes = any(line.box is not None for line in lines)
    bullets = [line for line in lines if line.item.kind == "task"]
    if not bullets:
        try:
            return read_table(text)
        except UsageError as error:
            raise UsageError(
                f"no list in this text: {error}",
                hint="a task is a line such as `- [ ] Title`, or a row below a header with `title`",
            ) from None
    for line in bullets:
        is_task = line.box is not None or not with_boxes
        above = line.above if is_task else None
        while above is not None and not above.has_tasks:
            above.has_tasks, above = True, above.above
    names, kept = Names(), []
    for line in lines:
        item, above = line.item, line.above
        is_task = line.item.kind == "task" and (line.box is not None or not with_boxes)
        if not is_task and not line.has_tasks:
            if above is not None:
                _tell(above.item, f"- {item.title}" if item.kind == "task" else item.title)
            continue
        item.id = names.of(item.title)
        item.kind = "task" if is_task else "folder"
        item.parent = above.item.id if above is not None else ""
        if is_task:
            _state(item, line.box)
        kept.append(item)
    return kept


def _state(item: Item, box: str | None) -> None:
    struck = _STRUCK.fullmatch(item.title)
    if struck:
        item.title = struck[1]
    word = _BOXES.get((box or "").lower())
    item.fields["status"] = word or ("cancelled" if struck else "pending")


def _tell(item: Item, text: str) -> None:
    item.fields["description"] = f"{item.fields.get('description', '')}\n{text}".strip("\n")


def _lines(text: str) -> Iterator[_Line]:
    """Bullets and headings with what they stand under; other text goes to what is above it."""
    open_: list[_Line] = []
    is_code = False
    for number, written in enumerate(text.expandtabs(4).split("\n"), 1):
        raw = written.replace("\u00a0", " ").rstrip()
        if _FENCE.match(raw):
            is_code = not is_code
        heading = None if is_code else _HEADING.fullmatch(raw)
        bullet = None if is_code or _RULE.fullmatch(raw) else _BULLET.fullmatch(raw)
        if heading is None and bullet is None:
            if raw.strip() and open_:
                _tell(open_[-1].item, raw.strip())
            continue
        if heading is not None:
            # Headings stand above every bullet: their depths are below zero.
            depth, box, title, kind = len(heading[1]) - 7, None, heading[2], "folder"
        else:
            assert bullet is not None
            depth, box, title, kind = len(bullet[1]), bullet[2], bullet[3], "task"
        title = clean(_ESCAPED.sub(r"\1", title))
        if not title:
            continue
        while open_ and open_[-1].depth >= depth:
            open_.pop()
        line = _Line(Item("", title, kind, line=number), depth, box)
        line.above = open_[-1] if open_ else None
        open_.append(line)
        yield line
