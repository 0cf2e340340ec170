"""
Reading a plan by heading: the boxes below a heading are steps of one change, and so one task.

Each task must pass the check alone, which a step such as "write a failing test" cannot.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import Final

from mesh.core.errors import UsageError
from mesh.features.imports.lists.checkboxes import Box
from mesh.features.imports.lists.criteria import criteria_in, is_among_criteria
from mesh.features.imports.lists.markdown import Block, Line

_NAMED_TASK: Final = re.compile(r"\W*task [a-z]?\d", re.IGNORECASE)
_PARTIAL_STEP: Final = re.compile(
    r"failing (?:\w+ ){0,3}test|^\W*(?:step \w+\W+)?(?:commit\b|run\b.{0,40}\b(?:test|fail))",
    re.IGNORECASE,
)


def task_headings(lines: list[Line], blocks: Sequence[Block]) -> dict[Block, list[Block]]:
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


def box_for(statuses: Collection[str]) -> Box:
    """Return the box of a heading whose steps have these *statuses*."""
    if not statuses or "pending" in statuses:
        return Box("")
    if "blocked" in statuses:
        return Box(">")
    return Box("x") if "completed" in statuses else Box("-")


def absorb_steps(blocks: Sequence[Block], tasks: Collection[Block]) -> None:
    """Turn all that is below the headings *tasks* into their text and criteria."""
    for block in blocks:
        for task in filter(tasks.__contains__, block.ancestors()):
            block.box = None
            task.criteria += block.criteria


def partial_step(blocks: Sequence[Block]) -> Block | None:
    """Return a box below a heading that seems to be only a part of a change."""
    boxes = (it for it in blocks if it.box and not it.is_heading and _heading_of(it))
    return next((box for box in boxes if _PARTIAL_STEP.search(box.title)), None)


def names_tasks(blocks: Sequence[Block]) -> bool:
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
