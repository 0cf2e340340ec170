"""
Markdown lists: checkboxes, bullets and headings, including the `tasks.md` of spec-kit and Kiro.

If any bullet has a checkbox, only those are tasks; otherwise every bullet is. Headings and other
bullets with tasks below them become folders. All remaining text goes to the description of the
enclosing item, or to a document if there is none, with a warning if it looks like a task.

The parser is more lenient than CommonMark about bullets and indentation, as handwritten lists need.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterator
from typing import Final

from crdt.classes import define, field
from mesh.core.errors import UsageError
from mesh.features.imports.items import Item
from mesh.features.imports.lists import checkboxes
from mesh.features.imports.lists.checkboxes import Box, split_box
from mesh.features.imports.lists.parsed import ParsedList
from mesh.features.imports.lists.table_rows import read_table
from mesh.features.imports.lists.texts import clean
from mesh.features.imports.lists.vocabulary import role_of
from mesh.features.imports.records import Remark
from mesh.worknode.fuzzy_match import is_deferred

_BULLET: Final = re.compile(r"(\s*)(?:[-*+•]|\d{1,6}[.)])\s+(.*)")
#: What may precede an open or ticked box instead of a bullet: `-[ ]`, `1.2 [ ]`, or nothing.
_LOOSE: Final = re.compile(r"(\s*)(?:[-+•]\s*|\*(?!\*)\s*)?(?:\d[\d.]{0,12}\)?\s*)?(.*)")
_TASK_LIKE: Final = re.compile(
    r"(?:^|[-*+>|])\s{0,8}\[[ xX~>/-]\](?![(\[:])\W{0,8}\w"
    r"|^[\s#*+-]*(?:Task \d|T\d{3}\b(?![,:)])|TO-?DO\b)"
)
_HEADING: Final = re.compile(r"\s{0,3}(#{1,6})\s+(.*)")
_FENCE: Final = re.compile(r"\s*(`{3,}(?!.*`)|~{3,})")
_FRONT_MATTER: Final = re.compile(r"---\n\w[\w-]*:.*?\n---$", re.DOTALL | re.MULTILINE)
_RULE: Final = re.compile(r"\s*([-*_=]\s*){3,}")
_ESCAPED: Final = re.compile(r"\\([!-/:-@\[-`{-~])")
#: Copied from a terminal.
_COLOUR: Final = re.compile(r"\x1b\[[\d;]*m")
_STRUCK: Final = re.compile(r"~~(.+)~~")
#: spec-kit: `T012 [P] [US1] Create the model (depends on T010, T003-T005)`.
_SPEC_KIT_TASK: Final = re.compile(r"\**(T\d{3,}[a-z]?)\b[*:]*((?:\s*\[[\w-]{1,12}\](?!\())*)")
_SPEC_KIT_NEEDS: Final = re.compile(r"\bdepends(?: on|:)((?:[\s,:&+\u2013-]|and|T\d+[a-z]?)+)")
_SPEC_KIT_RANGE: Final = re.compile(r"(T\d+[a-z]?)(?:\s*[\u2013-]\s*(T\d+[a-z]?))?")
_CRITERIA: Final = re.compile(
    r"[\W\d_]{0,20}(?:(?:phase|task|step|story) [\w.]{1,8}\W{1,4})?"
    r"(?:(?:acceptance|exit|success|completion|done|verification|validation|(?:independent )?test)"
    r" criteria|acceptance|definition of done|done when|success metrics)"
    r"(?:[*_ ]{1,4}\([^)]{0,60}\))?[\W_]{0,20}",
    re.IGNORECASE,
)
#: A heading whose criteria are those of the phase around it.
_CHECKPOINT: Final = re.compile(
    r"\W*(?:phase \S+ )?(?:checkpoint\b.*|verification|validation)", re.IGNORECASE
)


@define(eq=False)
class _Block:
    """A Markdown heading or bullet. Headings have negative depths, so they enclose every bullet."""

    title: str
    line: int
    depth: int
    box: Box | None
    parent: _Block | None
    item: Item | None = None
    text: list[str] = field(factory=list)
    criteria: list[str] = field(factory=list)

    def ancestors(self) -> Iterator[_Block]:
        block = self
        while block.parent is not None:
            yield (block := block.parent)


def read_outline(text: str, *, is_plan: bool = False) -> ParsedList:
    """
    Parse a Markdown list into tasks; if the text has no list, parse it as a table instead.

    If it *is_plan*, the boxes below a label such as "Acceptance criteria" are criteria.

    Raises:
        UsageError: The text contains neither a list nor a table of tasks.
    """
    parsed = ParsedList()
    lines = list(_lines(text, parsed))
    blocks = [block for _, block, is_start in lines if block is not None and is_start]
    if is_plan:
        _take_criteria(lines, blocks)
    else:
        parsed.likely_criteria = [box.title for _, box in _criteria(lines)]
    bullets = [block for block in blocks if block.depth >= 0 or block.box is not None]
    if not bullets:
        try:
            return read_table(text)
        except UsageError as error:
            raise UsageError(
                f"no task list was found in this text: {error}",
                hint="a task is a line such as `- [ ] Title`, or a row below a header with `title`",
            ) from None
    is_by_kiro = checkboxes.is_kiro(text)
    for task in [block for block in bullets if block.box is not None] or bullets:
        task.item = _task(task, is_by_kiro=is_by_kiro)
    for task in bullets:
        ancestor = task.parent if task.item else None
        while ancestor is not None and ancestor.item is None:
            ancestor.item = Item("", ancestor.title, "folder", line=ancestor.line)
            ancestor = ancestor.parent
    parsed.warnings += _left_as_text(lines)
    notes = _distribute_text(lines)
    for block in blocks:
        if block.item is not None:
            parent = block.parent.item if block.parent else None
            block.item.parent = parent.id if parent else ""
            block.item.fields["description"] = _paragraphs(block.text)
            criteria = "\n".join(block.criteria)
            block.item.fields |= {"acceptance_criteria": criteria} if criteria else {}
            parsed.add(block.item)
    _link_spec_kit_tasks(parsed.items)
    if notes:
        parsed.add(Item("", "Notes", "document", fields={"body": notes}))
    return parsed


def _criteria(lines: list[tuple[str, _Block | None, bool]]) -> Iterator[tuple[int, _Block]]:
    """Yield each box that is a criterion, after the line number of its label."""
    # A label that is plain text reaches to the end of the list that follows it.
    label, indent, has_list = 0, 0, False
    for number, (line, block, is_start) in enumerate(lines, 1):
        depth = len(line.expandtabs(4)) - len(line.expandtabs(4).lstrip())
        if is_start and block is not None:
            is_step = _SPEC_KIT_TASK.match(block.title)
            label, has_list = 0 if is_step or block.depth < indent else label, True
            above = [it.line for it in block.ancestors() if _CRITERIA.fullmatch(it.title)]
            if block.box and not is_step and (above or label):
                yield above[-1] if above else label, block
        elif _CRITERIA.fullmatch(line.strip()):
            label, indent, has_list = number, depth, False
        elif (
            line
            and depth <= indent
            and (has_list or line.lstrip().startswith(("**", "```", "~~~")))
        ):
            label = 0


def _take_criteria(lines: list[tuple[str, _Block | None, bool]], blocks: list[_Block]) -> None:
    """Move the criteria out of *lines*, to the step or phase that each belongs to."""
    found = {box: label for label, box in _criteria(lines)}
    labels = set(found.values())
    steps = [it for it in blocks if it.box and it not in found and it.line not in labels]
    phases = {above for step in steps for above in step.ancestors()}
    for box, label in found.items():
        around = (it for it in box.ancestors() if it.line < label and it not in found)
        owner = next((it for it in around if it.box or not _CHECKPOINT.fullmatch(it.title)), None)
        owner = owner or next((it for it in reversed(steps) if it.line < label), None)
        if owner is None or box in phases:
            continue
        # A heading that has only criteria is a step, which is done if they all are.
        if owner not in phases and owner not in steps and (owner.box is None or owner.box.mark):
            owner.box = box.box
        owner.criteria.append(f"- {box.title}")
        for number in (label, box.line):
            _, block, is_start = lines[number - 1]
            lines[number - 1] = "", block, False
            if is_start and block is not None:
                block.box = None
        # The rest of a sentence that is wrapped.
        while number < len(lines) and lines[number][0][:1].isspace() and lines[number][1] is box:
            owner.criteria.append(f"  {lines[number][0].strip()}")
            lines[number], number = ("", box, False), number + 1


def _task(block: _Block, *, is_by_kiro: bool) -> Item:
    struck = _STRUCK.fullmatch(block.title)
    item = Item("", struck[1] if struck else block.title, line=block.line)
    item.fields["status"] = "cancelled" if struck else "pending"
    if block.box is not None:
        checkboxes.set_state(item, block.box, is_by_kiro=is_by_kiro)
    above: _Block | None = block
    while above is not None and item.fields["status"] == "pending":
        if is_deferred(above.title) or checkboxes.says_deferred(above.title):
            checkboxes.defer(item)
            item.warnings.append(f"deferred, as line {above.line} says; `mesh reopen` starts it")
        # A deferred task holds back its own subtasks.
        above = above.parent if above.parent and above.parent.item is None else None
    if numbered := _SPEC_KIT_TASK.match(item.title):
        item.fields["external_ref"] = numbered[1]
        for marker in re.findall(r"[\w-]+", numbered[2]):
            item.label("parallel" if marker == "P" else marker)
    return item


def _left_as_text(lines: list[tuple[str, _Block | None, bool]]) -> Iterator[Remark]:
    """Name the lines that look like tasks, or stand in a list of them, but become none."""
    tasks = (block for _, block, _ in lines if block and block.item and block.box)
    lists = {(id(task.parent), task.depth) for task in tasks if task.depth >= 0}
    for number, (line, block, is_start) in enumerate(lines, 1):
        if is_start and block is not None and block.item is not None:
            continue
        # Below a task, plain bullets are its details.
        is_listed = (
            is_start
            and block is not None
            and (id(block.parent), block.depth) in lists
            and not (block.parent and block.parent.box)
        )
        cells = line.split("|") if line.startswith("|") else []
        is_table = {"title", "status"} <= {role_of(cell.strip()) for cell in cells}
        if is_listed or is_table or _TASK_LIKE.search(line):
            yield Remark(number, f"kept as text, not as a task: {line.strip()!r:.200}")


def _link_spec_kit_tasks(items: list[Item]) -> None:
    tasks = [item for item in items if "external_ref" in item.fields]
    index = {
        task.fields["external_ref"]: positions
        for positions, task in reversed(list(enumerate(tasks)))
    }
    for task in tasks:
        clauses = " ".join(_SPEC_KIT_NEEDS.findall(task.title.replace("Depends", "depends")))
        for first, last in _SPEC_KIT_RANGE.findall(clauses):
            ends = [first, last or first]
            position = sorted(index[end] for end in ends if end in index)
            needed = (
                [other.id for other in tasks[position[0] : position[-1] + 1]] if position else []
            )
            missing = [end for end in dict.fromkeys(ends) if end not in index]
            task.links += [("blocks", other) for other in needed + missing]


def _distribute_text(lines: list[tuple[str, _Block | None, bool]]) -> str:
    """
    Add each Markdown line that is not a title to the description of its enclosing item.

    Return the text that is outside all items.
    """
    unowned: list[str] = []
    for line, block, is_start in lines:
        if is_start and block is not None and block.item is not None:
            continue
        owner = block
        while owner is not None and owner.item is None:
            owner = owner.parent
        (unowned if owner is None else owner.text).append(line)
    return _paragraphs(unowned)


def _paragraphs(lines: list[str]) -> str:
    text = re.sub(r"\n{3,}", "\n\n", textwrap.dedent("\n".join(lines))).strip("\n")
    return "" if _RULE.fullmatch(text) else text


def _lines(text: str, parsed: ParsedList) -> Iterator[tuple[str, _Block | None, bool]]:
    """
    Yield (line, block, is first line) for each line of a Markdown text.

    The block is the heading or bullet that the line belongs to, if any. The flag is true for the
    heading or bullet line itself, and false for the text below it.
    """
    current: _Block | None = None
    follows_blank = False
    for number, raw, is_literal in _with_literals(text, parsed):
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


def _block(line: str, number: int) -> _Block | None:
    if heading := _HEADING.fullmatch(line):
        depth, title = len(heading[1]) - 7, re.sub(r"\s#+$", "", heading[2])
        box, title = _plain_box(title) or (None, title)
    elif (loose := _LOOSE.fullmatch(line)) and (boxed := _plain_box(loose[2])):
        depth, (box, title) = len(loose[1]), boxed
    elif not _RULE.fullmatch(line) and (bullet := _BULLET.fullmatch(line)):
        depth, (box, title) = len(bullet[1]), split_box(bullet[2])
    else:
        return None
    title = clean(_ESCAPED.sub(r"\1", title))
    return _Block(title, number, depth, box, None) if title else None


def _plain_box(text: str) -> tuple[Box, str] | None:
    box, rest = split_box(text)
    return (box, rest) if box is not None and box.is_plain else None


def _with_literals(text: str, parsed: ParsedList) -> Iterator[tuple[int, str, bool]]:
    """
    Yield (number, line, is literal) for each line of Markdown.

    A line is literal if it is inside front matter, a code block or an HTML comment, and so cannot
    be a task.
    """
    front_matter = _FRONT_MATTER.match(text)
    front_lines = front_matter[0].count("\n") + 1 if front_matter else 0
    closer, opened_at = "", 0
    for number, raw in enumerate(text.split("\n"), 1):
        line = raw.rstrip()
        yield number, line, bool(closer) or number <= front_lines
        if closer:
            is_closed = closer in line if closer == "-->" else line.lstrip().startswith(closer)
            closer = "" if is_closed else closer
        elif fence := _FENCE.match(line):
            closer, opened_at = fence[1], number
        elif line.lstrip().startswith("<!--") and "-->" not in line:
            closer, opened_at = "-->", number
    if closer:
        reason = f"no closing {closer}, so the rest of the file is text and not tasks"
        parsed.warnings.append(Remark(opened_at, reason))
