"""
Parsing one field value from text or JSON, according to the field's type.

Every error names the field and the value, and says what would be accepted.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import UTC, tzinfo
from typing import Final

from attrs import field as attribute
from attrs import frozen

from capability.ids import WorknodeId
from capability.values import TAG_PAIRS, Value
from mesh.core.errors import UsageError
from mesh.worknode.dates import parse_instant
from mesh.worknode.fuzzy_match import alternatives, choice_of, priority_of
from mesh.worknode.kinds import KindRegistry
from mesh.worknode.schema import Field, ValueType
from mesh.worknode.text import (
    Json,
    from_json,
    instant_value,
    node_value,
    parse_decimal,
    parse_duration,
)

_TRUE: Final = frozenset({"true", "yes", "on", "1"})
_FALSE: Final = frozenset({"false", "no", "off", "0"})


def _find_nothing(text: str) -> WorknodeId:
    raise UsageError(f"{text!r:.80} cannot be looked up here")


@frozen
class ParseContext:
    """The context for parsing one request: kinds, time, time zone and name resolution."""

    registry: KindRegistry = attribute(factory=KindRegistry)
    now_ms: int = 0
    zone: tzinfo = UTC
    find: Callable[[str], WorknodeId] = _find_nothing
    #: Receives warnings about input that is accepted but is probably a mistake.
    warn: Callable[[str], None] = lambda _: None


def parse(field: Field, given: Json, parsing: ParseContext) -> Value:
    """
    Parse one value of *field* from text or JSON.

    Raises:
        LocalError: It is invalid, or names a Worknode that does not exist.
    """
    try:
        return _PARSERS[field.value](field, given, parsing)
    except UsageError as error:
        hint = error.hint if not field.help else f"{error.hint}; {field.help}".lstrip("; ")
        raise UsageError(f"field {field.name!r}: {error.message}", hint=hint) from error


def text_of(given: Json) -> str:
    if not isinstance(given, str):
        raise UsageError(f"{given!r:.80} is not a text")
    return given


def integer(field: Field, given: Json) -> int:
    number = int(given) if isinstance(given, float) and given.is_integer() else given
    if isinstance(given, str):
        try:
            number = int(given.strip(), 10)
        except ValueError:
            number = priority_of(given) if field.name == "priority" else None
    if type(number) is not int:
        raise UsageError(f"{given!r:.80} is not a whole number", hint=_range(field))
    if not (field.least is None or number >= field.least) or not (
        field.most is None or number <= field.most
    ):
        raise UsageError(f"{number} is out of its range", hint=_range(field))
    return number


def _range(field: Field) -> str:
    if field.least is not None and field.most is not None:
        return f"give {field.least} to {field.most}"
    if field.least is not None:
        return f"give {field.least} or more"
    return "give a whole number" if field.most is None else f"give {field.most} or less"


def _boolean(given: Json) -> bool:
    if isinstance(given, bool):
        return given
    word = given.strip().lower() if isinstance(given, str) else ""
    if word in _TRUE or word in _FALSE:
        return word in _TRUE
    raise UsageError(f"{given!r:.80} is neither true nor false")


def _choice(field: Field, given: Json) -> str:
    found = choice_of(text_of(given), field.choices)
    if found is None:
        raise UsageError(
            f"{given!r:.80} is no choice", hint=alternatives(text_of(given), field.choices)
        )
    return found


def _comment(given: Json) -> Value:
    if isinstance(given, str):
        return (TAG_PAIRS, ("text", given))
    found = from_json(given)
    if not isinstance(found, tuple) or found[0] != TAG_PAIRS:
        raise UsageError(f"{given!r:.80} is not a comment", hint="give a text")
    return found


def _instant(field: Field, given: Json, parsing: ParseContext) -> Value:
    is_start = field.name == "not_before"
    return instant_value(
        parse_instant(text_of(given), parsing.now_ms, parsing.zone, is_start=is_start)
    )


def _duration(given: Json) -> Value:
    return given if type(given) is int and given >= 0 else parse_duration(text_of(given))


_PARSERS: Final[Mapping[ValueType, Callable[[Field, Json, ParseContext], Value]]] = {
    "text": lambda _, given, __: text_of(given),
    "int": lambda field, given, _: integer(field, given),
    "bool": lambda _, given, __: _boolean(given),
    "choice": lambda field, given, _: _choice(field, given),
    "instant": _instant,
    "duration": lambda _, given, __: _duration(given),
    "decimal": lambda _, given, __: parse_decimal(str(given)),
    "node": lambda _, given, parsing: node_value(parsing.find(text_of(given))),
    "comment": lambda _, given, __: _comment(given),
    "any": lambda _, given, __: from_json(given),
}
