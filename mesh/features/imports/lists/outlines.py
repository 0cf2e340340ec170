"""
Markdown lists: checkboxes, bullets and headings, including the `tasks.md` of spec-kit and Kiro.

If any bullet has a checkbox, only those are tasks; otherwise every bullet is. Headings and other
bullets with tasks below them become folders. All remaining text goes to the description of the
enclosing item, or to a document if there is none, with a warning if it looks like a task.

With `--by-heading`, the boxes below a heading are steps of one change, and so one task. Each task
must pass the check alone, which a step such as "write a failing test" cannot.
"""

from __future__ import annotations

import re
import textwrap
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Final

from mesh.core.errors import UsageError
from mesh.features.imports.items import Item
from mesh.features.imports.lists import checkboxes
from mesh.features.imports.lists.checkboxes import Box
from mesh.features.imports.lists.criteria import criteria_in, is_among_criteria, take_criteria
from mesh.features.imports.lists.markdown import RULE, SPEC_KIT_TASK, STRUCK, Block, Line, lines_of
from mesh.features.imports.lists.parsed import ParsedList
from mesh.features.imports.lists.table_rows import read_table
from mesh.features.imports.lists.vocabulary import role_of
from mesh.features.imports.records import Remark
from mesh.worknode.syntax.fuzzy_match import is_deferred

_TASK_LIKE: Final = re.compile(
    r"(?:^|[-*+>|])\s{0,8}\[[ xX~>/-]\](?![(\[:])\W{0,8}\w"
    r"|^[\s#*+-]*(?:Task \d|T\d{3}\b(?![,:)])|TO-?DO\b)"
)
_SPEC_KIT_NEEDS: Final = re.compile(r"\bdepends(?: on|:)((?:[\s,:&+\u2013-]|and|T\d+[a-z]?)+)")
_SPEC_KIT_RANGE: Final = re.compile(r"(T\d+[a-z]?)(?:\s*[\u2013-]\s*(T\d+[a-z]?))?")
#: An earlier import may have made a folder of the same heading, and an item's kind cannot change.
_HEADING_KEY: Final = "# "
_GAP_OR_CODE: Final = re.compile(
    r"\n{3,}|(?P<code>^ *(`{3,}).*?(?:^ *\2|\Z))", re.DOTALL | re.MULTILINE
)

_NAMED_TASK: Final = re.compile(r"\W*task [a-z]?\d", re.IGNORECASE)
_PARTIAL_STEP: Final = re.compile(
    r"failing (?:\w+ ){0,3}test|^\W*(?:step \w+\W+)?(?:commit\b|run\b.{0,40}\b(?:test|fail))",
    re.IGNORECASE,
)


def read_outline(text: str, *, is_plan: bool = False, by_heading: bool = False) -> ParsedList:
    """
    Parse a Markdown list into tasks; if the text has no list, parse it as a table instead.

    If it *is_plan*, the boxes below a label such as "Acceptance criteria" are criteria, and the
    text after a step is that step's. A plan can also be read *by_heading*.

    Raises:
        UsageError: The text contains neither a list nor a table of tasks.
    """
    parsed = ParsedList()
    is_by_kiro = checkboxes.is_kiro(text)
    lines = list(lines_of(text, parsed, nests_fences=by_heading))
    blocks = [block for _, block, is_start in lines if block is not None and is_start]
    whole = _task_headings(lines, blocks) if by_heading else {}
    for heading, steps in whole.items():
        statuses = {_task(step, is_by_kiro=is_by_kiro).fields["status"] for step in steps}
        heading.box = heading.box or _box_for(statuses)
    if is_plan:
        take_criteria(lines, blocks)
        if tests := heading_of_failing_tests(lines, blocks):
            parsed.doubts.append(_cannot_pass(tests))
        elif not by_heading:
            parsed.doubts += _doubts(blocks)
        _absorb_steps(blocks, whole)
    else:
        parsed.likely_criteria = [box.title for _, box in criteria_in(lines)]
    bullets = [block for block in blocks if not block.is_heading or block.box is not None]
    if not bullets:
        try:
            return read_table(text)
        except UsageError as error:
            raise UsageError(
                f"no task list was found in this text: {error}",
                hint="a task is a line such as `- [ ] Title`, or a row below a header with `title`",
            ) from None
    _make_items(bullets, is_by_kiro=is_by_kiro)
    parsed.warnings += _left_as_text(lines, whole)
    notes = _paragraphs(_distribute_text(lines, is_plan=is_plan), is_plan=is_plan)
    for block in blocks:
        if block.item is not None:
            parent = block.parent.item if block.parent else None
            block.item.parent = parent.id if parent else ""
            block.item.fields["description"] = _paragraphs(block.text, is_plan=is_plan)
            criteria = "\n".join(block.criteria)
            block.item.fields |= {"acceptance_criteria": criteria} if criteria else {}
            parsed.add(block.item, key_prefix=_HEADING_KEY if block in whole else "")
    _link_spec_kit_tasks(parsed.items)
    if notes:
        parsed.add(Item("", "Notes", "document", fields={"body": notes}))
    return parsed


def _doubts(blocks: list[Block]) -> Iterator[str]:
    if not any(block.box for block in blocks):
        yield (
            "the plan has no checkboxes, so every bullet is a task, even a remark; mark the work "
            "with `- [ ]`, or add --by-heading if it has headings such as `Task 1`"
        )
    elif step := _partial_step(blocks):
        yield (
            f"each box is a task that must pass the check alone, but {step.title[:60]!r} (line "
            f"{step.line}) looks like a part of one; for one task per heading, add --by-heading"
        )
    elif step := step_of_failing_tests(blocks):
        yield _cannot_pass(step)
    elif _names_tasks(blocks):
        yield "only boxes are tasks; to make one of each heading such as `Task 1`, add --by-heading"


def _cannot_pass(tests: Block) -> str:
    return (
        f"each task must pass the check alone, but {tests.title[:60]!r} (line {tests.line}) asks "
        "for tests that fail until a later step; put such tests under one heading with their "
        "code, and import the plan again with --by-heading"
    )


def _make_items(bullets: list[Block], *, is_by_kiro: bool) -> None:
    """Make the tasks, and a folder of each block around them."""
    for task in [block for block in bullets if block.box is not None] or bullets:
        task.item = _task(task, is_by_kiro=is_by_kiro)
    for task in bullets:
        ancestor = task.parent if task.item else None
        while ancestor is not None and ancestor.item is None:
            ancestor.item = Item("", ancestor.title, "folder", line=ancestor.line)
            ancestor = ancestor.parent


def _task(block: Block, *, is_by_kiro: bool) -> Item:
    struck = STRUCK.fullmatch(block.title)
    item = Item("", struck[1] if struck else block.title, line=block.line)
    item.fields["status"] = "cancelled" if struck else "pending"
    if block.box is not None:
        checkboxes.set_state(item, block.box, is_by_kiro=is_by_kiro)
    above: Block | None = block
    while above is not None and item.fields["status"] == "pending":
        if is_deferred(above.title) or checkboxes.says_deferred(above.title):
            checkboxes.defer(item)
            item.warnings.append(f"deferred, as line {above.line} says; `mesh reopen` starts it")
        # A deferred task holds back its own subtasks.
        above = above.parent if above.parent and above.parent.item is None else None
    if numbered := SPEC_KIT_TASK.match(item.title):
        item.fields["external_ref"] = numbered[1]
        for marker in re.findall(r"[\w-]+", numbered[2]):
            item.label("parallel" if marker == "P" else marker)
    return item


def _left_as_text(lines: list[Line], whole: Collection[Block]) -> Iterator[Remark]:
    """
    Name the lines that look like tasks, or stand in a list of them, but become none.

    Below the headings that are tasks as a *whole*, boxes are meant to be text.
    """
    tasks = (block for _, block, _ in lines if block and block.item and block.box)
    lists = {(id(task.parent), task.depth) for task in tasks if task.depth >= 0}
    for number, (line, block, is_start) in enumerate(lines, 1):
        if is_start and block is not None and block.item is not None:
            continue
        is_inside = block is not None and any(it in whole for it in (block, *block.ancestors()))
        if is_inside and not line.startswith("#"):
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


def _distribute_text(lines: list[Line], *, is_plan: bool) -> list[str]:
    """
    Add each line that is not a title to the text of its item; return those outside all items.

    In a plan, a step's text goes on without indentation, up to the next item or heading.
    """
    unowned: list[str] = []
    step: Block | None = None
    for number, (line, block, is_start) in enumerate(lines, 1):
        around = [block, *block.ancestors()] if block else []
        if is_start and block is not None and block.item is not None:
            boxes = [it for it in around if it.box and not it.is_heading]
            step = boxes[-1] if is_plan and boxes else None
            continue
        if block is not None and block.is_heading and block.line == number:
            step = None
        owner = next((it for it in around if it.item is not None), None)
        if step is not None and step not in around:
            owner = step
        (unowned if owner is None else owner.text).append(line)
    return unowned


def _paragraphs(lines: list[str], *, is_plan: bool) -> str:
    """Join *lines* with at most one empty line in a row, except in the code of a plan."""
    text = textwrap.dedent("\n".join(lines))
    if is_plan:
        text = _GAP_OR_CODE.sub(lambda found: found["code"] or "\n\n", text).strip("\n")
    else:
        text = re.sub(r"\n{3,}", "\n\n", text).strip("\n")
    return "" if RULE.fullmatch(text) else text


# -- steps that write failing tests ---------------------------------------------------------------
# Finding the step of a plan that writes tests before their code, and so cannot pass the check.

_MUST_FAIL: Final = re.compile(
    r"failing (?:\w+ ){0,3}test|\btests first\b|\bthey (?:\w+ )?fail\b"
    r"|\b(?:must|should|to) fail(?:\W{0,9}$| (?:at )?(?:first|initially|before|until)\b)",
    re.IGNORECASE,
)
_ONLY_TESTS: Final = re.compile(
    r"[\W\d]{0,20}(?:(?:phase|step|task) \S{1,8} )?(?:(?!and )\w+ ){0,2}tests\b(?! (?:and|&|\+))",
    re.IGNORECASE,
)
_CODE: Final = re.compile(
    r"[\W\d]{0,20}(?:(?:phase|step|task) \S{1,8} )?(?:\S{1,20} ){0,3}implement", re.IGNORECASE
)


def heading_of_failing_tests(lines: list[Line], blocks: Sequence[Block]) -> Block | None:
    """Return a heading whose open steps are only tests, with their code under a later one."""
    headings = [block for block in blocks if block.is_heading]
    for heading, following in pairwise(headings):
        if not _ONLY_TESTS.match(heading.title):
            continue
        section = lines[heading.line - 1 : following.line - 1]
        steps = [block for _, block, is_start in section if is_start and block and _is_open(block)]
        if not steps or any(_CODE.match(step.title) for step in steps):
            continue
        if _CODE.match(following.title) or any(_MUST_FAIL.search(text) for text, _, _ in section):
            return heading
    return None


def step_of_failing_tests(blocks: Sequence[Block]) -> Block | None:
    """Return an open step that asks for tests that fail."""
    steps = (block for block in blocks if _is_open(block) and "test" in block.title.lower())
    return next((step for step in steps if _MUST_FAIL.search(step.title)), None)


def _is_open(block: Block) -> bool:
    return block.box is not None and not block.box.mark


def _task_headings(lines: list[Line], blocks: Sequence[Block]) -> dict[Block, list[Block]]:
    """
    Return the headings that are tasks, each with the boxes that tell its state. Raises UsageError.

    These are the innermost headings named like "Task 3", and elsewhere the innermost with steps.
    """
    criteria = {box: label for label, box in criteria_in(lines)}
    labels = set(criteria.values())
    steps = [it for it in blocks if it.box and it not in criteria and it.line not in labels]
    headings = [it for it in blocks if it.is_heading]
    named = _innermost([it for it in headings if _NAMED_TASK.match(it.title)])
    others = (_heading_of(step) for step in steps if named.isdisjoint(step.ancestors()))
    with_criteria = (_heading_above(box, label) for box, label in criteria.items())
    tasks = _innermost([*named, *filter(None, others)])
    if not (tasks or any(with_criteria)):
        raise UsageError(
            "no heading of this plan has checkboxes, or a title such as `Task 1`",
            hint="add either, or leave out --by-heading",
        )
    own_steps = _by_ancestor(steps)
    own_criteria = _by_ancestor(criteria)
    tasks = {it for it in tasks if not is_among_criteria(it)}
    return {it: own_steps[it] or own_criteria[it] for it in blocks if it in tasks}


def _box_for(statuses: Collection[str]) -> Box:
    """Return the box of a heading whose steps have these *statuses*."""
    if not statuses or "pending" in statuses:
        return Box("")
    if "blocked" in statuses:
        return Box(">")
    return Box("x") if "completed" in statuses else Box("-")


def _absorb_steps(blocks: Sequence[Block], tasks: Collection[Block]) -> None:
    """Turn all that is below the headings *tasks* into their text and criteria."""
    for block in blocks:
        for task in filter(tasks.__contains__, block.ancestors()):
            block.box = None
            task.criteria += block.criteria


def _partial_step(blocks: Sequence[Block]) -> Block | None:
    """Return a box below a heading that seems to be only a part of a change."""
    boxes = (it for it in blocks if it.box and not it.is_heading and _heading_of(it))
    return next((box for box in boxes if _PARTIAL_STEP.search(box.title)), None)


def _names_tasks(blocks: Sequence[Block]) -> bool:
    """Whether a heading is named like a task, and is none."""
    return any(it.is_heading and not it.box and _NAMED_TASK.match(it.title) for it in blocks)


def _heading_of(block: Block) -> Block | None:
    return next((it for it in (block, *block.ancestors()) if it.is_heading), None)


def _heading_above(block: Block, line: int) -> Block | None:
    return next((it for it in block.ancestors() if it.is_heading and it.line < line), None)


def _innermost(headings: Sequence[Block]) -> set[Block]:
    return set(headings) - {above for heading in headings for above in heading.ancestors()}


def _by_ancestor(blocks: Iterable[Block]) -> defaultdict[Block, list[Block]]:
    found = defaultdict(list)
    for block in blocks:
        for above in block.ancestors():
            found[above].append(block)
    return found
