"""Fitting the lists of a prompt into its size, so that a long history cannot crowd out the task."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import Final

from attrs import frozen

#: Of a prompt, apart from the task's own text and a diff. Only people's words may exceed it.
PROMPT_BYTES_MAX: Final = 11_800
#: What is left for agents' text, however much people have said.
_SHARED_BYTES_MIN: Final = 4_000
#: The weight of text that is never shortened.
WHOLE: Final = 0
_GAP: Final = " […] "


@frozen
class Item:
    """
    A list item of a prompt.

    Attributes:
        weight: Its share of the room, relative to other items.
        has_tail: The end of its text matters too, as that of a command's output does.
    """

    label: str
    text: str
    weight: int
    has_tail: bool = False

    def format(self, unit_bytes: int) -> str:
        text = self.text.strip().encode(errors="replace")
        limit = unit_bytes * self.weight
        if self.weight == WHOLE or len(text) <= limit + len(_GAP):
            return item(self.label, self.text)
        tail = limit // 2 if self.has_tail else 0
        ends = text[: limit - tail], text[len(text) - tail :]
        return item(self.label, _GAP.join(end.decode(errors="ignore") for end in ends))


def item(label: str, text: object) -> str:
    """Format a Markdown list item, indented so that *text* cannot pass for another section."""
    body = str(text or "").strip()
    return "\n    ".join((f"- {label}: {body}" if body else f"- {label}").splitlines())


def unit_for(items: Sequence[Item], room_bytes: int) -> int:
    """Return the largest number of bytes per unit of weight with which *items* fit."""

    def size(chosen: Sequence[Item], unit_bytes: int) -> int:
        return sum(len(one.format(unit_bytes).encode(errors="replace")) + 1 for one in chosen)

    room_bytes -= size([one for one in items if one.weight == WHOLE], 0)
    shared = [one for one in items if one.weight != WHOLE]
    room_bytes = max(room_bytes, _SHARED_BYTES_MIN)
    units = range(1, PROMPT_BYTES_MAX)
    return bisect_right(units, room_bytes, key=lambda unit_bytes: size(shared, unit_bytes))
