"""
Editing hand-written JSON while preserving the formatting of everything that is unchanged.

Reserializing the document would show up in version control as a change to every line.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

_BLANK: Final = re.compile(r"[ \t\r\n]*")
_INDENT: Final = re.compile(r"^[ \t]+", re.MULTILINE)
_DECODER: Final = json.JSONDecoder()


class _Member(NamedTuple):
    """An element of a JSON object or array: its key, preceding text, value and source text."""

    name: str | None
    before: str
    value: Any
    text: str


def rewritten(text: str, new: Any) -> str:
    """Return the JSON document *text* edited to have the value *new*, keeping its formatting."""
    start = _skip(text, 0)
    old, end = _DECODER.raw_decode(text, start)
    indent = _INDENT.search(text)
    unit = indent[0] if indent else "  "
    return text[:start] + _value(text[start:end], old, new, unit, "\n") + text[end:]


def _value(text: str, old: Any, new: Any, unit: str, line: str) -> str:
    """
    Rewrite the JSON *text* of the value *old* so that it encodes *new*, keeping its layout.

    *unit* is one level of indentation; *line* is a newline and the current indentation.
    """
    if _same(old, new):
        return text
    if not (old and new) or type(old) is not type(new) or not isinstance(old, dict | list):
        return _serialize(new, unit, line)
    *members, last = _members(text)
    inner = line + unit
    if isinstance(new, dict):
        parts = list(_of_object(members, new, unit, inner))
    else:
        parts = list(_of_list(members, new, unit, inner))
    return text[0] + ",".join(parts) + last.before + text[-1]


def _serialize(value: Any, unit: str, line: str) -> str:
    return json.dumps(value, indent=unit, ensure_ascii=False).replace("\n", line)


def _of_object(members: list[_Member], new: dict[str, Any], unit: str, line: str) -> Iterator[str]:
    for name, before, value, text in members:
        if name in new:
            yield before + _value(text, value, new[name], unit, line)
    names = {member.name for member in members}
    for name, value in new.items():
        if name not in names:
            key = json.dumps(name, ensure_ascii=False)
            yield f"{line}{key}: {_serialize(value, unit, line)}"


def _of_list(members: list[_Member], new: list[Any], unit: str, line: str) -> Iterator[str]:
    remaining = members
    for value in new:
        index = next((n for n, member in enumerate(remaining) if _same(member.value, value)), None)
        if index is None:
            yield line + _serialize(value, unit, line)
        else:
            yield remaining[index].before + remaining[index].text
            remaining = remaining[index + 1 :]


def _members(text: str) -> Iterator[_Member]:
    """Yield the elements of a JSON object or array, then a sentinel with the trailing space."""
    offset = 1
    while True:
        start = _skip(text, offset)
        if text[start] in "]}":
            yield _Member(None, text[offset:start], None, "")
            return
        name = None
        if text[0] == "{":
            name, start = _DECODER.raw_decode(text, start)
            start = _skip(text, _skip(text, start) + 1)
        value, end = _DECODER.raw_decode(text, start)
        yield _Member(name, text[offset:start], value, text[start:end])
        after = _skip(text, end)
        # Whitespace before a comma is dropped; whitespace before the closing bracket is kept.
        offset = after + 1 if text[after] == "," else end


def _skip(text: str, offset: int) -> int:
    found = _BLANK.match(text, offset)
    return found.end() if found else offset


def _same(first: Any, second: Any) -> bool:
    # Compare as JSON: in Python, 1, 1.0 and True are equal.
    return json.dumps(first) == json.dumps(second)
