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
from mesh.worknode.items.kinds import KindRegistry
from mesh.worknode.items.schema import Field, ValueType
from mesh.worknode.syntax.dates import parse_instant
from mesh.worknode.syntax.fuzzy_match import alternatives, choice_of, priority_of
from mesh.worknode.syntax.text import (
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
    raise UsageError(
        f"cannot resolve {text!r:.80}: references to items are not supported in this value"
    )


@frozen
class ParseContext:
    """What parsing a request's values needs: kinds, time, time zone and item lookup."""

    registry: KindRegistry = attribute(factory=KindRegistry)
    now_ms: int = 0
    zone: tzinfo = UTC
    find: Callable[[str], WorknodeId] = _find_nothing
    #: Receives warnings about input that is accepted but is probably a mistake.
    warn: Callable[[str], None] = lambda _: None
    #: Whether a misspelt setting is refused. A stored trigger has nobody to correct it.
    is_strict: bool = False


def parse(field: Field, raw: Json, parsing: ParseContext) -> Value:
    """
    Parse one value of *field* from text or JSON into its stored form.

    Raises:
        LocalError: The value is invalid, or refers to an item that does not exist.
    """
    try:
        return _PARSERS[field.value](field, raw, parsing)
    except UsageError as error:
        hint = error.hint if not field.help else f"{error.hint}; {field.help}".lstrip("; ")
        if field.is_tolerant:
            parsing.warn(
                f"{field.name} is a setting, and {raw!r:.60} is only a custom value of it, without "
                f"effect: {error.message}; {hint}"
            )
            return _PARSERS["any"](field, raw, parsing)
        raise UsageError(
            f"invalid value for field {field.name!r}: {error.message}", hint=hint
        ) from error


def text_of(raw: Json) -> str:
    if not isinstance(raw, str):
        raise UsageError(f"{raw!r:.80} is not text")
    return raw


def integer(field: Field, raw: Json) -> int:
    number = int(raw) if isinstance(raw, float) and raw.is_integer() else raw
    if isinstance(raw, str):
        try:
            number = int(raw.strip(), 10)
        except ValueError:
            number = priority_of(raw) if field.name == "priority" else None
    if type(number) is not int:
        raise UsageError(f"{raw!r:.80} is not a whole number", hint=_range(field))
    if not (field.least is None or number >= field.least) or not (
        field.most is None or number <= field.most
    ):
        raise UsageError(f"the value {number} is out of range", hint=_range(field))
    return number


def _range(field: Field) -> str:
    if field.least is not None and field.most is not None:
        return f"use a number from {field.least} to {field.most}"
    if field.least is not None:
        return f"use {field.least} or more"
    return "use a whole number" if field.most is None else f"use {field.most} or less"


def _boolean(raw: Json) -> bool:
    if isinstance(raw, bool):
        return raw
    normalized = raw.strip().lower() if isinstance(raw, str) else ""
    if normalized in _TRUE or normalized in _FALSE:
        return normalized in _TRUE
    raise UsageError(f"{raw!r:.80} is neither true nor false")


def _choice(field: Field, raw: Json) -> str:
    choice = choice_of(text_of(raw), field.choices)
    if choice is None:
        raise UsageError(
            f"{raw!r:.80} is not an allowed value", hint=alternatives(text_of(raw), field.choices)
        )
    return choice


def _comment(raw: Json) -> Value:
    if isinstance(raw, str):
        return (TAG_PAIRS, ("text", raw))
    value = from_json(raw)
    if not isinstance(value, tuple) or value[0] != TAG_PAIRS:
        raise UsageError(f"{raw!r:.80} is not a comment", hint="pass the comment as text")
    return value


def _instant(field: Field, raw: Json, parsing: ParseContext) -> Value:
    is_start = field.name == "not_before"
    return instant_value(
        parse_instant(text_of(raw), parsing.now_ms, parsing.zone, is_start=is_start)
    )


def _duration(raw: Json) -> Value:
    return raw if type(raw) is int and raw >= 0 else parse_duration(text_of(raw))


_PARSERS: Final[Mapping[ValueType, Callable[[Field, Json, ParseContext], Value]]] = {
    "text": lambda _, raw, __: text_of(raw),
    "int": lambda field, raw, _: integer(field, raw),
    "bool": lambda _, raw, __: _boolean(raw),
    "choice": lambda field, raw, _: _choice(field, raw),
    "instant": _instant,
    "duration": lambda _, raw, __: _duration(raw),
    "decimal": lambda _, raw, __: parse_decimal(str(raw)),
    "node": lambda _, raw, parsing: node_value(parsing.find(text_of(raw))),
    "comment": lambda _, raw, __: _comment(raw),
    "any": lambda _, raw, __: from_json(raw),
}
