"""What single columns say: times, states, priorities and packed texts, in all their spellings."""

from __future__ import annotations

import base64
import binascii
import json
import re
from datetime import UTC, datetime
from typing import Any, Final

from mesh.worknode.fuzzy_match import as_choice

#: What the words for a task's state become.
STATUSES: Final = {
    "pending": "pending",
    "queued": "pending",
    "assigned": "claimed",
    "claimed": "claimed",
    "active": "claimed",
    "running": "in_progress",
    "started": "in_progress",
    "in_progress": "in_progress",
    "completed": "completed",
    "failed": "failed",
    "cancelled": "cancelled",
    "canceled": "cancelled",
}
#: States in which somebody has to hold the task.
HELD: Final = frozenset({"claimed", "in_progress"})
#: An agent of such a state holds nothing.
GONE: Final = frozenset({"offline", "error", "terminated", "disconnected", "dead"})
#: Texts over 1 KB are packed so.
_PACKED: Final = "__compressed__"
_WORDS: Final = {"critical": 0, "urgent": 0, "high": 1, "medium": 2, "normal": 2, "low": 3}
#: Numbers from here on are milliseconds: as seconds they are in the year 5138.
_MS_LEAST: Final = 100_000_000_000
_NUMBER: Final = re.compile(r"\s*-?\d+(\.\d+)?\s*")
_UNPACKED_TIMES: Final = 3


def text(said: Any) -> str:
    """A column as text: bytes that are no UTF-8 as Windows-1252, what is no text as JSON."""
    match said:
        case None:
            return ""
        case str():
            return said
        case bytes():
            try:
                return said.decode()
            except UnicodeDecodeError:
                return said.decode("cp1252", errors="replace")
        case dict() | list() | bool():
            return json.dumps(said, ensure_ascii=False, default=str)
    return str(said)


def unpacked(said: Any) -> Any:
    """What a text of JSON holds, also if it was encoded twice or packed; else what was given."""
    for _ in range(_UNPACKED_TIMES):
        said = text(said) if isinstance(said, bytes) else said
        if not isinstance(said, str):
            return said
        if said.startswith(_PACKED):
            try:
                said = base64.b64decode(said.removeprefix(_PACKED), validate=True).decode()
            except (binascii.Error, ValueError):
                return said
        if said.lstrip()[:1] not in {"{", "[", '"'}:
            return said
        try:
            said = json.loads(said)
        except (ValueError, RecursionError):
            return said
    return said


def fields_of(said: Any) -> dict[str, Any]:
    """The object that a text holds; empty if it holds none."""
    found = unpacked(said)
    return found if isinstance(found, dict) else {}


def texts_of(said: Any) -> list[str]:
    """The texts of a list, or the one text; nothing of what cannot be read."""
    found = unpacked(said)
    rows = found if isinstance(found, list) else []
    return [text(row) for row in rows if isinstance(row, str | int) and text(row)]


def instant(said: Any) -> int | None:
    """
    Milliseconds of a time in any of the formats, whichever column holds it.

    Seconds or milliseconds as number or text, `YYYY-MM-DD HH:MM:SS` in UTC, ISO-8601.
    """
    if said is None or isinstance(said, bool):
        return None
    if isinstance(said, int | float) or _NUMBER.fullmatch(text(said)):
        number = float(said)
        if not 0 < number < 1e15:
            return None
        return round(number if number >= _MS_LEAST else number * 1000)
    try:
        found = datetime.fromisoformat(text(said).strip())
        found = found if found.tzinfo else found.replace(tzinfo=UTC)
        return round(found.timestamp() * 1000)
    except (ValueError, OverflowError):
        return None


def priority(said: Any) -> int:
    """0 critical to 4 backlog: there 10 is the highest; without one it is medium."""
    word = as_choice(text(said))
    if word in _WORDS:
        return _WORDS[word]
    try:
        number = float(word)
    except ValueError:
        return 2
    return next((mesh for least, mesh in ((9, 0), (7, 1), (5, 2), (3, 3)) if number >= least), 4)


def state(said: Any) -> str:
    """The word for a state as the keys of `STATUSES` write it."""
    return as_choice(text(said)).replace("-", "_")
