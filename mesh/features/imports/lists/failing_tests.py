"""Finding the step of a plan that writes tests before their code, and so cannot pass the check."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from mesh.features.imports.lists.markdown import Block, Line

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
