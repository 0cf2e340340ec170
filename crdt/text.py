"""
Three-way merge of texts, by line.

A character-level CRDT would turn concurrent changes of `timeout 30` to 60 and to 90 into
`timeout 690`. This merge reports a conflict instead, and keeps both versions between markers. It is
a pure function, so replicas that pass the same texts get the same result.

Source: Khanna, Kunal, Pierce, "A formal investigation of diff3", FSTTCS 2007.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher
from functools import lru_cache
from typing import Final, NamedTuple

CONFLICT_START: Final = "<<<<<<< concurrent edit"
CONFLICT_MIDDLE: Final = "======="
CONFLICT_END: Final = ">>>>>>> concurrent edit"
#: A longer changed region counts as a single change, because diffing is cubic in the worst case.
DIFF_LINES_MAX: Final = 1_000
_CACHED_MERGES: Final = 64


class _Hunk(NamedTuple):
    """One change in a three-way merge: one edit replaces the original's lines `start:end`."""

    start: int
    end: int
    side: int
    lines: Sequence[str]


def has_conflict(text: object) -> bool:
    """Return whether *text* still contains a conflict marker from a three-way merge."""
    return isinstance(text, str) and CONFLICT_START in text and CONFLICT_START in text.split("\n")


@lru_cache(maxsize=_CACHED_MERGES)
def merge(base: str, first: str, second: str) -> str:
    """
    Three-way merge two edited versions of the text *base*, line by line.

    Changes to different lines both apply, and an identical change applies once. Insertions at the
    same place are both kept, those of *first* in front. If one side moves a line that the other
    deletes, the line stays deleted. If both sides move a line, it appears once. Anything else is a
    conflict.
    """
    lines = _lines(base)
    hunks = sorted([*_hunks(lines, _lines(first), 0), *_hunks(lines, _lines(second), 1)])
    merged: list[str] = []
    position = 0
    for group in _overlapping(hunks):
        start, end = group[0].start, max(hunk.end for hunk in group)
        merged += lines[position:start]
        merged += _resolve(lines, start, end, group)
        position = end
    merged += lines[position:]
    if CONFLICT_START not in merged:
        merged = list(_without_surplus(merged, base, first, second))
    return "\n".join(merged)


def _without_surplus(merged: list[str], *texts: str) -> Iterator[str]:
    """
    Keep a unique line of the base at most once, and only if both sides still have it.

    A diff reports a moved line as a deletion and an insertion. The insertion would restore a line
    that the other side has deleted, or double one that both sides have moved. Lines also seem to
    move when two replicas have merged the same insertions in different orders.
    """
    base, first, second = (Counter(_lines(text)) for text in texts)
    seen: set[str] = set()
    for line in merged:
        is_unique = line.strip() and base[line] == 1 and max(first[line], second[line]) == 1
        if not is_unique or (first[line] and second[line] and line not in seen):
            seen.add(line)
            yield line


def _lines(text: str) -> list[str]:
    return text.split("\n") if text else []


def _hunks(base: list[str], edited: list[str], side: int) -> Iterator[_Hunk]:
    shorter = min(len(base), len(edited))
    head = 0
    tail = 0
    while head < shorter and base[head] == edited[head]:
        head += 1
    while tail < shorter - head and base[-1 - tail] == edited[-1 - tail]:
        tail += 1
    old, new = base[head : len(base) - tail], edited[head : len(edited) - tail]
    if max(len(old), len(new)) > DIFF_LINES_MAX:
        yield _Hunk(head, head + len(old), side, new)
        return
    for tag, start, end, new_start, new_end in SequenceMatcher(None, old, new).get_opcodes():
        if tag != "equal":
            yield _Hunk(head + start, head + end, side, new[new_start:new_end])


def _overlapping(hunks: Sequence[_Hunk]) -> Iterator[list[_Hunk]]:
    """Group sorted diff hunks that change the same original line or insert at the same point."""
    group: list[_Hunk] = []
    end = 0
    for hunk in hunks:
        if group and hunk.start >= end and not group[0].start == hunk.start == hunk.end:
            yield group
            group = []
        group.append(hunk)
        end = max(end, hunk.end)
    if group:
        yield group


def _resolve(base: list[str], start: int, end: int, group: list[_Hunk]) -> Sequence[str]:
    """Merge overlapping edits of the original lines `start:end`, marking any conflict."""
    if len(group) == 1:
        return group[0].lines
    first, second = (
        _apply(base, start, end, [hunk for hunk in group if hunk.side == side]) for side in (0, 1)
    )
    if first == second:
        return first
    if start == end:
        return first + second
    return [CONFLICT_START, *first, CONFLICT_MIDDLE, *second, CONFLICT_END]


def _apply(base: list[str], start: int, end: int, hunks: list[_Hunk]) -> list[str]:
    lines: list[str] = []
    for hunk in hunks:
        lines += [*base[start : hunk.start], *hunk.lines]
        start = hunk.end
    return lines + base[start:end]
