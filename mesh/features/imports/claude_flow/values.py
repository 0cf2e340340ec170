"""Parsing of Claude Flow's column values: times, statuses, priorities and base64 text."""

from __future__ import annotations

import base64
import binascii
import json
import re
from datetime import UTC, datetime
from typing import Any, Final

from mesh.worknode.syntax.fuzzy_match import as_choice

#: Task statuses by their names in Claude Flow.
STATUSES: Final = {
    "pending": "pending",
    "queued": "pending",
    "stealable": "pending",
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
#: Statuses that require a claim.
HELD: Final = frozenset({"claimed", "in_progress"})
#: An agent with one of these statuses has no claims.
GONE: Final = frozenset({"offline", "error", "terminated", "disconnected", "dead"})
#: The prefix of text over 1 KB, which is stored in base64.
_PACKED: Final = "__compressed__"
_PRIORITIES: Final = {"critical": 0, "urgent": 0, "high": 1, "medium": 2, "normal": 2, "low": 3}
#: Numbers from here on are milliseconds: as seconds they are in the year 5138.
_MILLISECONDS_MIN: Final = 100_000_000_000
_NUMBER: Final = re.compile(r"\s*-?\d+(\.\d+)?\s*")
_DECODE_PASSES_MAX: Final = 3


def text(value: Any) -> str:
    """
    Convert a column value to text: lists and objects become JSON, and None becomes empty.

    A byte that is not UTF-8 is written as its escape.
    """
    match value:
        case None:
            return ""
        case str():
            return value
        case bytes():
            return value.decode(errors="backslashreplace")
        case dict() | list() | bool():
            return json.dumps(value, ensure_ascii=False, default=str)
    return str(value)


def unpacked(value: Any) -> Any:
    """
    Parse a column that contains JSON text, even if base64-encoded or JSON-encoded twice.

    Other values are returned unchanged.
    """
    for _ in range(_DECODE_PASSES_MAX):
        value = text(value) if isinstance(value, bytes) else value
        if not isinstance(value, str):
            return value
        if value.startswith(_PACKED):
            try:
                value = base64.b64decode(value.removeprefix(_PACKED), validate=True).decode()
            except binascii.Error, ValueError:
                return value
        if value.lstrip()[:1] not in {"{", "[", '"'}:
            return value
        try:
            value = json.loads(value)
        except ValueError, RecursionError:
            return value
    return value


def fields_of(value: Any) -> dict[str, Any]:
    """Parse a column value as a JSON object; return an empty dictionary if it is not one."""
    parsed = unpacked(value)
    return parsed if isinstance(parsed, dict) else {}


def texts_of(value: Any) -> list[str]:
    """Parse a column value as a JSON list of strings; return an empty list if it is not one."""
    parsed = unpacked(value)
    rows = parsed if isinstance(parsed, list) else []
    return [text(row) for row in rows if isinstance(row, str | int) and text(row)]


def instant(value: Any) -> int | None:
    """
    Parse a timestamp column to Unix milliseconds; None if it is not a valid time.

    It may be Unix seconds or milliseconds as a number or text, `YYYY-MM-DD HH:MM:SS` in UTC, or ISO
    8601.
    """
    if value is None or isinstance(value, bool):
        return None
    if isinstance(value, int | float) or _NUMBER.fullmatch(text(value)):
        number = float(value)
        if not 0 < number < 1e15:
            return None
        return round(number if number >= _MILLISECONDS_MIN else number * 1000)
    try:
        parsed = datetime.fromisoformat(text(value).strip())
        parsed = parsed if parsed.tzinfo else parsed.replace(tzinfo=UTC)
        return round(parsed.timestamp() * 1000)
    except ValueError, OverflowError:
        return None


def priority(value: Any) -> int:
    """
    Convert a Claude Flow priority to the mesh's scale of 0 (highest) to 4 (lowest).

    Claude Flow uses words, or numbers of which 10 is the highest. An unrecognized value gives 2.
    """
    word = as_choice(text(value))
    if word in _PRIORITIES:
        return _PRIORITIES[word]
    try:
        number = float(word)
    except ValueError:
        return 2
    return next(
        (level for minimum, level in ((9, 0), (7, 1), (5, 2), (3, 3)) if number >= minimum), 4
    )


def state(value: Any) -> str:
    """
    Normalize an imported status, such as a task's, to lower case with underscores.

    For example, `In-Progress` gives `in_progress`.
    """
    return as_choice(text(value)).replace("-", "_")
