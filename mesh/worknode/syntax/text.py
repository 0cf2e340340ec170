"""
Conversions between stored values and text or JSON: ids, instants, durations and decimals.

Only syntax is handled here. `mesh.worknode.items.compose` decides what a field accepts.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from decimal import Decimal, InvalidOperation
from typing import Any, Final

from capability.ids import TRASH, WORKNODE_BYTES, WorknodeId
from capability.values import (
    TAG_DECIMAL,
    TAG_INSTANT,
    TAG_LIST,
    TAG_NODE,
    TAG_PAIRS,
    Value,
)
from crdt.memo import memoized
from mesh.core.errors import UsageError
from mesh.core.id_alphabet import ID_ALPHABET

#: Whatever `json.dumps` accepts. A precise type would force every reader of a view to cast.
type Json = Any

#: Characters in a whole item id, and in a short one unless that is ambiguous.
ID_CHARACTERS: Final = 26
SHORT_CHARACTERS: Final = 8
TRASH_NAME: Final = ".trash"

#: Lookup tables for encoding an id (128 bits and two zeros) ten bits at a time.
_PAIRS: Final = tuple(a + b for a in ID_ALPHABET for b in ID_ALPHABET)
_WHOLE_ID: Final = re.compile(rf"[a-zA-Z2-7]{{{ID_CHARACTERS}}}")
_TO_DIGITS: Final = str.maketrans(ID_ALPHABET, "0123456789abcdefghijklmnopqrstuv")
_SHIFTS: Final = tuple(range(120, -1, -10))
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_FRACTION: Final = re.compile(r"[.,](\d+)")
_MICROSECONDS: Final = {"us": 1, "µs": 1, "ms": 1_000, "s": 1_000_000}
_SHORT_DURATION: Final = re.compile(r"([0-9]{1,9}(?:\.[0-9]{1,9})?) *(us|µs|ms|s)")
_DURATION: Final = re.compile(
    r"([0-9]{1,20}(?:\.[0-9]{1,9})?)\s*(s|m|h|d|w)"
    r"(?:(?<=s)ec(?:ond)?s?|(?<=m)in(?:ute)?s?|(?<=h)(?:ou)?rs?|(?<=d)ays?|(?<=w)(?:ee)?ks?)?"
    r"(?![a-z])",
    re.IGNORECASE,
)
_SECONDS: Final = {"s": 1, "m": 60, "h": 3_600, "d": 86_400, "w": 604_800}
#: The longest duration: a hundred years.
_SECONDS_MAX: Final = 100 * 366 * 86_400
_JSON_DEPTH_MAX: Final = 12
#: Ids whose other form is remembered: those of the open tasks of a few maps.
_IDS_MAX: Final = 4_096
#: Likewise for instants, which the tasks of one request share.
_INSTANTS_MAX: Final = 256


@memoized(_IDS_MAX)
def id_text(node: WorknodeId) -> str:
    """Format an item's full id as 26 characters of lower-case base32."""
    if len(node) != WORKNODE_BYTES:
        return base64.b32encode(node).decode().rstrip("=").lower()
    # A view has half a dozen ids, and the standard library takes three times as long.
    bits = int.from_bytes(node, "big") << 2
    return "".join([_PAIRS[bits >> shift & 1023] for shift in _SHIFTS])


def id_bytes(text: str) -> WorknodeId | None:
    """Parse a whole id; None if *text* is not one."""
    return _parsed_id(text) if len(text) == ID_CHARACTERS else None


@memoized(_IDS_MAX)
def _parsed_id(text: str) -> WorknodeId | None:
    if not _WHOLE_ID.fullmatch(text):
        return None
    # Ten times as fast as `base64.b32decode`. The last character has two bits too many.
    bits = int(text.lower().translate(_TO_DIGITS), 32)
    return None if bits & 3 else WorknodeId((bits >> 2).to_bytes(WORKNODE_BYTES))


# -- times --------------------------------------------------------------------------------------


@memoized(_INSTANTS_MAX)
def iso(ms: int) -> str:
    """Format a Unix time in ms as ISO-8601 in UTC; beyond the year 9999, as a count of ms."""
    try:
        return (_EPOCH + timedelta(milliseconds=ms)).isoformat(timespec="milliseconds")[:-6] + "Z"
    except OverflowError:
        return f"{ms}ms"


def parse_nanoseconds(text: str) -> int:
    """
    Parse an ISO-8601 instant into nanoseconds since 1970.

    Raises:
        ValueError: It is invalid, or has no time zone.
    """
    fraction = _FRACTION.search(text)
    moment = datetime.fromisoformat(_FRACTION.sub("", text, count=1))
    if moment.tzinfo is None:
        raise ValueError("the timestamp has no time zone")
    span = moment - _EPOCH
    digits = fraction[1][:9].ljust(9, "0") if fraction else "0"
    return (span.days * 86_400 + span.seconds) * 1_000_000_000 + int(digits)


def parse_duration(text: str) -> int:
    """
    Parse a duration such as `2h`, `1h 30m`, `1.5 hours` or `3 days` into seconds.

    Raises:
        UsageError: It is invalid, or longer than a century.
    """
    spans = _DURATION.findall(text)
    rest = _DURATION.sub("", text).strip()
    seconds = sum(int(Decimal(count) * _SECONDS[unit.lower()]) for count, unit in spans)
    if rest or not spans or seconds > _SECONDS_MAX:
        raise UsageError(f"{text!r:.80} is not a duration", hint="write 2h, 30m, 1h 30m or 3d")
    return seconds


def parse_microseconds(text: str) -> int:
    """
    Parse a short or negative duration, such as `150ms`, `0.5s` or `-2m`, into µs.

    Raises:
        UsageError: It is invalid.
    """
    sign, rest = (-1, text.strip()[1:]) if text.strip().startswith("-") else (1, text.strip())
    if short := _SHORT_DURATION.fullmatch(rest):
        return sign * round(Decimal(short[1]) * _MICROSECONDS[short[2]])
    try:
        return sign * parse_duration(rest) * _MICROSECONDS["s"]
    except UsageError:
        raise UsageError(
            f"{text!r:.80} is not a duration", hint="write 500us, 150ms, 1.5s or 2m"
        ) from None


# -- decimals -----------------------------------------------------------------------------------


def parse_decimal(text: str) -> Value:
    """
    Parse a number into the stored form of a decimal, with canonical digits.

    Raises:
        UsageError: It is not a finite number of at most 64 characters.
    """
    try:
        number = Decimal(text.strip())
    except InvalidOperation:
        number = Decimal("NaN")
    if not number.is_finite() or abs(number.adjusted()) > 60:
        raise UsageError(f"{text!r:.80} is not a number", hint="write it like 12.50")
    digits = format(number, "f")
    if "." in digits:
        digits = digits.rstrip("0").rstrip(".")
    digits = "0" if digits in {"-0", ""} else digits
    if len(digits) > 64:
        raise UsageError(f"the number {text!r:.80} has more than 64 characters")
    return (TAG_DECIMAL, digits)


# -- JSON ---------------------------------------------------------------------------------------


def to_json(value: Value) -> Json:
    """
    Convert a stored field value to JSON.

    A reference to an item becomes its id, a timestamp becomes ISO-8601 text, and a decimal becomes
    its digits as text. Bytes and attachments become objects that name their type.
    """
    if isinstance(value, bytes):
        return {"bytes": base64.b64encode(value).decode()}
    if not isinstance(value, tuple):
        return value
    match value:
        case (0, *items):
            return [to_json(item) for item in items]
        case (1, *pairs):
            return {pair[0]: to_json(pair[1]) for pair in pairs if isinstance(pair, tuple)}
        case (2, bytes() as node):
            return TRASH_NAME if node == TRASH else id_text(WorknodeId(node))
        case (3, str() as digits):
            return digits
        case (4, int() as ms):
            return iso(ms)
        case (5, bytes() as digest, size, media):
            return {"attachment": digest.hex(), "media": media, "size": size}
    # A tag from a later version is shown as it is.
    return [to_json(item) for item in value]


def from_json(document: Json, *, depth: int = _JSON_DEPTH_MAX) -> Value:
    """
    Convert a JSON value to the tagged-tuple form in which fields are stored.

    Raises:
        UsageError: The value is nested too deeply, or is of a type that JSON does not have.
    """
    if isinstance(document, list | tuple | Mapping) and depth == 0:
        raise UsageError(f"a JSON value nests deeper than {_JSON_DEPTH_MAX} levels")
    match document:
        case None | bool() | int() | str():
            return document
        case float():
            return parse_decimal(repr(document))
        case Mapping():
            rows = sorted(document.items(), key=lambda pair: str(pair[0]))
            return (
                TAG_PAIRS,
                *((str(key), from_json(item, depth=depth - 1)) for key, item in rows),
            )
        case list() | tuple():
            return (TAG_LIST, *(from_json(item, depth=depth - 1) for item in document))
    raise UsageError(
        f"{document!r:.80} is not a value that a field can store",
        hint="use text, numbers, lists or objects",
    )


def node_value(node: WorknodeId) -> Value:
    """Return the value that refers to an item."""
    return (TAG_NODE, node)


def node_of(value: object) -> WorknodeId | None:
    """Return the id of the item that a field value refers to; None if not a reference."""
    match value:
        case (tag, bytes(node)) if tag == TAG_NODE:
            return WorknodeId(node)
        case _:
            return None


def instant_value(ms: int) -> Value:
    """Return the stored field value for a point in time, given in ms since 1970."""
    return (TAG_INSTANT, ms)


__all__ = [
    "ID_CHARACTERS",
    "SHORT_CHARACTERS",
    "TRASH_NAME",
    "Json",
    "from_json",
    "id_bytes",
    "id_text",
    "instant_value",
    "iso",
    "node_value",
    "parse_decimal",
    "parse_duration",
    "parse_nanoseconds",
    "to_json",
]
