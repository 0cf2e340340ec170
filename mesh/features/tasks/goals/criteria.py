"""A goal's acceptance criteria, each with what its judge has found."""

from __future__ import annotations

import re
from typing import Final, TypedDict

#: Criteria that are listed. A guess: more than anyone checks one by one.
CRITERIA_MAX: Final = 50
_ITEM: Final = re.compile(r"^(?:[-*+]|\d{1,3}[.)]) +(?:\[[ xX]\] +)?", re.MULTILINE)
_TICK: Final = re.compile(r"^(?:[-*+]|\d{1,3}[.)]) +\[([ xX])\] +(.*)", re.MULTILINE)
_CODE_BLOCK: Final = re.compile(r"^```.*?(?:^```|\Z)", re.MULTILINE | re.DOTALL)


class Criterion(TypedDict):
    """One criterion; `is_met` is None if no judge has said."""

    text: str
    is_met: bool | None


def criteria_in(text: str, evidence: str, *, default: bool | None) -> list[Criterion]:
    """
    Return the criteria in *text*, each with the state of its checkbox in *evidence*.

    Each list item of *text* is a criterion; a text without a list is one criterion. A checkbox
    belongs to the longest criterion with which its line starts. Nothing is guessed from the order
    or the prose: a criterion without a checkbox gets *default*.
    """
    preface, *items = (part.strip() for part in _ITEM.split(text))
    texts = [item for item in items or [preface] if item][:CRITERIA_MAX]
    found: dict[str, bool] = {}
    for box, line in _TICK.findall(_CODE_BLOCK.sub("", evidence)):
        quoted = (key for key in map(_key, texts) if _key(line).startswith(key))
        if (key := max(quoted, key=len, default=None)) is not None:
            found[key] = found.get(key, True) and box != " "
    return [{"text": item, "is_met": found.get(_key(item), default)} for item in texts]


def _key(text: str) -> str:
    """Return the words of the first line, for a comparison that ignores case and emphasis."""
    return " ".join(re.findall(r"[^\W_]+", text.partition("\n")[0].casefold())) + " "
