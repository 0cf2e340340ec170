"""The boxes of a Markdown plan that are criteria, and not steps."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from mesh.features.imports.lists.markdown import SPEC_KIT_TASK, Block, Line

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


def is_among_criteria(block: Block) -> bool:
    return any(_CRITERIA.fullmatch(it.title) for it in (block, *block.ancestors()))


def criteria_in(lines: list[Line]) -> Iterator[tuple[int, Block]]:
    """Yield each box that is a criterion, after the line number of its label."""
    # A label that is plain text reaches to the end of the list that follows it.
    label = 0
    indent = 0
    has_list = False
    for number, (line, block, is_start) in enumerate(lines, 1):
        depth = len(line.expandtabs(4)) - len(line.expandtabs(4).lstrip())
        if is_start and block is not None:
            is_step = SPEC_KIT_TASK.match(block.title)
            label = 0 if is_step or block.depth < indent else label
            has_list = True
            above = [it.line for it in block.ancestors() if _CRITERIA.fullmatch(it.title)]
            if block.box and not is_step and (above or label):
                yield above[-1] if above else label, block
        elif _CRITERIA.fullmatch(line.strip()):
            label = number
            indent = depth
            has_list = False
        elif (
            line
            and depth <= indent
            and (has_list or line.lstrip().startswith(("**", "```", "~~~")))
        ):
            label = 0


def take_criteria(lines: list[Line], blocks: list[Block]) -> None:
    """Move the criteria out of *lines*, to the step or phase that each belongs to."""
    found = {box: label for label, box in criteria_in(lines)}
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
