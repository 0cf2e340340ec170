"""
Makes users' text safe to display, so that it cannot control the terminal or reorder itself.

A right-to-left override shows `0003$` as `$3000`, so directional controls are spelled out, as in
`<U+202E>`. Arabic and Hebrew need only the directional *marks*, which act like letters of zero
width. So a mark is kept in a line that has right-to-left letters, unless it is inside a number. The
web UI's `visible.js` has the same rules.
"""

from __future__ import annotations

import re
from typing import Final

#: Maps C0 and C1 controls and DEL, except tab and newline, to the replacement character.
_TERMINAL: Final = dict.fromkeys({*range(32), *range(127, 160)} - {*map(ord, "\t\n")}, "\ufffd")
# These are compiled on first use, since every command imports this module.
_MARK: Final = "[\u200e\u200f\u061c]"
_CONTROL: Final = "[\u202a-\u202e\u2066-\u2069]"
_IN_NUMBER: Final = rf"(?<=\d)[.,]?(?:{_MARK}[.,]?)+(?=\d)"
_RIGHT_TO_LEFT: Final = "[\u05d0-\u05f2\u0620-\u08ff\ufb1d-\ufdff\ufe70-\ufefc]"


def printable(text: str) -> str:
    """Return *text* without terminal controls, and with its controls of direction spelled out."""
    return with_visible_direction(text.translate(_TERMINAL))


def with_visible_direction(text: str) -> str:
    if text.isascii() or not re.search(f"{_MARK}|{_CONTROL}", text):
        return text
    return "\n".join(map(_line, text.split("\n")))


def _line(line: str) -> str:
    line = _spell(_CONTROL, line)
    if re.search(_RIGHT_TO_LEFT, line):
        return re.sub(_IN_NUMBER, lambda found: _spell(_MARK, found[0]), line)
    return _spell(_MARK, line)


def _spell(characters: str, text: str) -> str:
    return re.sub(characters, lambda found: f"<U+{ord(found[0]):04X}>", text)
