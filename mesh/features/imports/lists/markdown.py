"""
The headings and bullets of a Markdown text, and the lines that belong to each.

The parser is more lenient than CommonMark about bullets and indentation, as handwritten lists need.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from crdt.classes import define, field
from mesh.features.imports.items import Item
from mesh.features.imports.lists.checkboxes import Box, split_box
from mesh.features.imports.lists.parsed import ParsedList
from mesh.features.imports.lists.texts import clean
from mesh.features.imports.records import Remark

_BULLET: Final = re.compile(r"(\s*)(?:[-*+•]|\d{1,6}[.)])\s+(.*)")
#: What may precede an open or ticked box instead of a bullet: `-[ ]`, `1.2 [ ]`, or nothing.
_LOOSE: Final = re.compile(r"(\s*)(?:[-+•]\s*|\*(?!\*)\s*)?(?:\d[\d.]{0,12}\)?\s*)?(.*)")
_HEADING: Final = re.compile(r"\s{0,3}(#{1,6})\s+(.*)")
_FENCE: Final = re.compile(r"\s*(`{3,}(?!.*`)|~{3,})")
_FRONT_MATTER: Final = re.compile(r"---\n\w[\w-]*:.*?\n---$", re.DOTALL | re.MULTILINE)
RULE: Final = re.compile(r"\s*([-*_=]\s*){3,}")
_ESCAPED: Final = re.compile(r"\\([!-/:-@\[-`{-~])")
#: Copied from a terminal.
_COLOUR: Final = re.compile(r"\x1b\[[\d;]*m")
STRUCK: Final = re.compile(r"~~(.+)~~")
#: spec-kit: `T012 [P] [US1] Create the model (depends on T010, T003-T005)`.
SPEC_KIT_TASK: Final = re.compile(r"\**(T\d{3,}[a-z]?)\b[*:]*((?:\s*\[[\w-]{1,12}\](?!\())*)")


@define(eq=False)
class Block:
    """A Markdown heading or bullet. Headings have negative depths, so they enclose every bullet."""

    title: str
    line: int
    depth: int
    box: Box | None
    parent: Block | None
    item: Item | None = None
    text: list[str] = field(factory=list)
    criteria: list[str] = field(factory=list)

    @property
    def is_heading(self) -> bool:
        return self.depth < 0

    def ancestors(self) -> Iterator[Block]:
        block = self
        while block.parent is not None:
            yield (block := block.parent)


#: A line's text, the block that it belongs to, and whether it is that block's first line.
type Line = tuple[str, Block | None, bool]


def lines_of(text: str, parsed: ParsedList, *, nests_fences: bool = False) -> Iterator[Line]:
    """
    Yield each line of a Markdown text.

    With *nests_fences*, a fence with a language opens an example inside a code block, as agents
    mean it, unless a block then stays open.
    """
    if nests_fences:
        attempt = ParsedList()
        list(_with_literals(text, attempt, nests_fences=True))
        nests_fences = not attempt.warnings
    current: Block | None = None
    follows_blank = False
    for number, raw, is_literal in _with_literals(text, parsed, nests_fences=nests_fences):
        line = _COLOUR.sub("", raw).expandtabs(4).replace("\u00a0", " ")
        block = None if is_literal else _block(line, number)
        # Text that follows a blank line belongs to a bullet only if it is indented further.
        ends_bullets = line and follows_blank and not is_literal
        if block is not None or ends_bullets:
            depth = block.depth if block else len(line) - len(line.lstrip())
            while current is not None and current.depth >= depth:
                current = current.parent
        if block is not None:
            block.parent, current = current, block
        follows_blank = not line
        yield raw, current, block is not None


def _block(line: str, number: int) -> Block | None:
    if heading := _HEADING.fullmatch(line):
        depth = len(heading[1]) - 7
        title = re.sub(r"\s#+$", "", heading[2])
        box, title = _plain_box(title) or (None, title)
    elif (loose := _LOOSE.fullmatch(line)) and (boxed := _plain_box(loose[2])):
        depth = len(loose[1])
        (box, title) = boxed
    elif not RULE.fullmatch(line) and (bullet := _BULLET.fullmatch(line)):
        depth = len(bullet[1])
        (box, title) = split_box(bullet[2])
    else:
        return None
    title = clean(_ESCAPED.sub(r"\1", title))
    return Block(title, number, depth, box, None) if title else None


def _plain_box(text: str) -> tuple[Box, str] | None:
    box, rest = split_box(text)
    return (box, rest) if box is not None and box.is_plain else None


def _with_literals(
    text: str, parsed: ParsedList, *, nests_fences: bool
) -> Iterator[tuple[int, str, bool]]:
    """
    Yield (number, line, is literal) for each line of Markdown.

    A line is literal if it is inside front matter, a code block or an HTML comment, and so cannot
    be a task.
    """
    front_matter = _FRONT_MATTER.match(text)
    front_lines = front_matter[0].count("\n") + 1 if front_matter else 0
    closer = ""
    opened_at = 0
    examples = 0
    for number, raw in enumerate(text.split("\n"), 1):
        line = raw.rstrip()
        yield number, line, bool(closer) or number <= front_lines
        if closer == "-->":
            closer = "" if closer in line else closer
        elif closer:
            if not line.lstrip().startswith(closer):
                continue
            if nests_fences and line.lstrip().lstrip(closer).isalnum():
                examples += 1
            elif examples:
                examples -= 1
            else:
                closer = ""
        elif fence := _FENCE.match(line):
            closer = fence[1]
            opened_at = number
        elif line.lstrip().startswith("<!--") and "-->" not in line:
            closer = "-->"
            opened_at = number
    if closer:
        reason = f"no closing {closer}, so the rest of the file is text and not tasks"
        parsed.warnings.append(Remark(opened_at, reason))
