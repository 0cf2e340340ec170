"""The checkboxes of Markdown plans, as people and planning tools write them."""

from __future__ import annotations

import re
from typing import Final

from crdt.classes import frozen
from mesh.features.imports.items import Item
from mesh.worknode.syntax.fuzzy_match import is_deferred

#: `[x]` is no box before `(`, `[` or `:`, as in a link. Kiro's star marks an optional task.
_BOX: Final = re.compile(
    r"(?P<bold>\*\*)?\[ {0,2}(?P<mark>[^\s\]]\ufe0f?)? {0,2}\](?(bold)\*\*)"
    r"(?P<star>\\?\*(?=\s))?(?:(?P<gap>\s+|$)|(?<!\[\])(?![(\[:]))"
)
_BALLOTS: Final = {"☐": "", "☑": "x", "☒": "x"}
_COMPLETED: Final = frozenset("xX✓✔✅☑")
#: Marks that may directly precede a title, or stand without a bullet. `[1]` or `[P]` may not.
_PLAIN: Final = frozenset({"", "x", "X"})
#: Kiro names the requirements below each task, and writes `[-]` for one that is in progress.
_KIRO: Final = re.compile(r"^\s*- (?:_Requirements: |\[.\]\\?\* )", re.MULTILINE)
_REMARK: Final = re.compile(
    r"^\W*(\w[\w -]{3,12}?)\W*:|[(\[]\W*(\w[\w -]{3,12}?)[*_ ]*[)\]:,](?!\()"
)


@frozen
class Box:
    """A checkbox with its *mark*, which is empty if it is open."""

    mark: str
    is_optional: bool = False

    @property
    def is_plain(self) -> bool:
        return self.mark in _PLAIN


def split_box(text: str) -> tuple[Box | None, str]:
    """Return the checkbox with which *text* starts, if any, and the rest."""
    if text[:1] in _BALLOTS:
        return Box(_BALLOTS[text[0]]), text[1:].lstrip("\ufe0f ")
    if (found := _BOX.match(text)) is None:
        return None, text
    box = Box((found["mark"] or "")[:1], bool(found["star"]))
    rest = text[found.end() :]
    return (box, rest) if found["gap"] is not None or box.is_plain else (None, text)


def is_kiro(text: str) -> bool:
    return _KIRO.search(text) is not None


def set_state(item: Item, box: Box, *, is_by_kiro: bool) -> None:
    """Set a task's status and labels from its checkbox."""
    if box.is_optional:
        item.label("optional")
    if box.mark in _COMPLETED:
        item.fields["status"] = "completed"
    elif box.mark == "-" and not is_by_kiro:
        item.fields["status"] = "cancelled"
    elif box.mark == ">" and item.fields["status"] == "pending":
        defer(item)
    elif box.mark:
        item.fields["source_status"] = f"[{box.mark}]"
        if box.mark == "~" and not is_by_kiro:
            item.warnings.append("[~] may mean started or deferred; imported as pending")


def says_deferred(title: str) -> bool:
    """Whether a title has a remark such as `(deferred)` or `Postponed:`."""
    return any(is_deferred(first or second) for first, second in _REMARK.findall(title))


def defer(item: Item) -> None:
    item.fields |= {"status": "blocked", "source_status": "deferred"}
