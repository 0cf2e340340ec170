"""The JSON text of a task's input, and the mark that gives a stored result its type back."""

from __future__ import annotations

import json
import math
from typing import Any, Final
lazy import hashlib

from mesh.core.errors import UsageError

#: The largest input, and the largest result. Anything larger belongs in an attached file.
VALUE_BYTES_MAX: Final = 4 * 1024 * 1024
#: The largest message to a task. With its id, it fits into one record of a log.
MESSAGE_BYTES_MAX: Final = 64_000
#: The details of a typed value are ASCII text; see `mesh.api.sdk.typed`. They are compressed, and
#: so need less room than the JSON that they describe.
DETAILS_BYTES_MAX: Final = VALUE_BYTES_MAX
#: Longer details are stored in pieces. One takes a third of a record, beside its value.
DETAILS_PIECE_BYTES: Final = 20_000
#: Ends the details of an input that is to be compared with them. Readers of 0.12.0 skip it.
_COMPARED: Final = "\t"
_NO_DETAILS: Final = "{}"
#: Well within Python's recursion limit, wherever a value is read.
NESTING_MAX: Final = 100
#: The types that `done` can be told for its result.
JSON = "json"
TEXT = "text"
#: In a SQLite task file, the hidden field with the mark of the accepted result.
RESULT_MARK: Final = "_result_mark"
_EXACTLY: Final = "="


def checked_input(text: str, name: str = "input") -> str:
    """Return *text* without a byte order mark. Raises UsageError about *name* unless it is JSON."""
    text = text.removeprefix("\ufeff").strip()
    try:
        level = [json.loads(text, parse_constant=_finite, parse_float=_finite)]
        if text.count("[") + text.count("{") < NESTING_MAX:
            return text
        for _ in range(NESTING_MAX + 1):
            level = [member for value in level for member in _members(value)]
            if not level:
                return text
    except RecursionError:
        pass
    except ValueError as error:
        raise UsageError(
            f"the {name} {text!r:.60} is not JSON: {error}",
            hint="""put names and text in straight double quotes, as in '{"text": "hello"}'""",
        ) from None
    raise UsageError(f"the {name} nests more than {NESTING_MAX} levels deep", hint="flatten it")


def _finite(text: str) -> float:
    if not math.isfinite(number := float(text)):
        raise ValueError(f"{text:.20} is not a finite number")
    return number


def _members(value: object) -> list[Any]:
    if isinstance(value, dict):
        return list(value.values())
    return value if isinstance(value, list) else []


def value_or_text(text: str | None) -> Any:
    """Return the value of a JSON text; the text itself if it is invalid, as after a redaction."""
    if text is None:
        return None
    try:
        return json.loads(text, parse_constant=_finite, parse_float=_finite)
    except ValueError, RecursionError:
        return text


def characters_of(details: str) -> int:
    """Return how many characters of a value, at four bytes each, take the room of *details*."""
    return (len(details) + 3) // 4


def is_same_input(one: str | None, other: str | None) -> bool:
    """Compare two inputs, apart from spacing and the order of keys."""
    if one == other or one is None or other is None:
        return one == other
    return len({json.dumps(json.loads(text), sort_keys=True) for text in (one, other)}) == 1


def orderless_digest(text: str) -> str:
    """Return a digest of JSON that ignores the order of keys, and of the members of lists."""
    return hashlib.blake2b(_orderless(value_or_text(text)).encode(), digest_size=12).hexdigest()


def _orderless(value: object) -> str:
    if isinstance(value, list):
        return f"[{','.join(sorted(map(_orderless, value)))}]"
    if isinstance(value, dict):
        members = (f"{json.dumps(key)}:{_orderless(it)}" for key, it in value.items())
        return f"{{{','.join(sorted(members))}}}"
    return json.dumps(value)


def pieces_of(details: str) -> list[str]:
    starts = range(0, len(details), DETAILS_PIECE_BYTES)
    return [details[at : at + DETAILS_PIECE_BYTES] for at in starts]


def compared_details(details: str) -> str:
    """Mark the details of a keyed input as complete, so that the lack of a detail counts too."""
    return (details or _NO_DETAILS) + _COMPARED


def is_compared(details: str) -> bool:
    return details.endswith(_COMPARED)


def has_other_details(stored: str, given: str) -> bool:
    """Whether the sender of the *given* details wants to look at the *stored* ones."""
    return is_compared(given) and given not in {stored, compared_details(stored)}


def result_mark(text: str | None, result_type: str | None, *, is_stripped: bool) -> str | None:
    """Return the mark for a result; None if its stored text is already the whole value."""
    if result_type == JSON:
        return JSON
    if result_type == TEXT and text is not None and is_stripped:
        return None if text and text == text.strip() else _EXACTLY + text
    return None


def restored_result(stored: str | None, mark: str | None) -> tuple[str | None, bool]:
    """Return a result's text as it was given, and whether that is JSON."""
    if mark is not None and mark.startswith(_EXACTLY):
        exact = mark.removeprefix(_EXACTLY)
        if exact.strip() == (stored or ""):
            return exact, False
    return stored, mark == JSON and stored is not None
