"""What an operation may be given, and the check of it, the same behind every door."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, cast

from mesh.core.errors import UsageError
from mesh.operations.spec import Argument, ArgumentType

#: Items of one list argument.
ITEMS_MAX: Final = 1_000
#: Levels of lists and objects inside of a field's value.
VALUE_DEPTH_MAX: Final = 16


#: What every operation takes besides its own: who asks, and how much of a Worknode it is to answer.
COMMON: Final = (
    Argument("session", bytes_max=64),
    Argument("answer", default="full", choices=("full", "short")),
)


def check(arguments: Sequence[Argument], given: object) -> dict[str, Any]:
    """
    All *arguments*, from what was *given* or with their defaults.

    Raises:
        UsageError: One is missing, unknown or of the wrong form; the first of them is named.
    """
    if not isinstance(given, Mapping):
        raise UsageError("arguments are no JSON object", hint='give one, such as {"node": "/"}')
    every = (*arguments, *COMMON)
    names = {argument.name for argument in every}
    for name in given:
        if name not in names:
            known = ", ".join(sorted(names))
            raise UsageError(f"no argument {name!r:.60}", hint=f"there are: {known}")
    found = {}
    for argument in every:
        value = given.get(argument.name)
        if value is None:
            if argument.required:
                raise UsageError(f"{argument.name} is missing", hint="it is required")
            found[argument.name] = argument.default
        elif argument.is_several and isinstance(value, list):
            found[argument.name] = _texts(argument, value)
        else:
            found[argument.name] = _CHECKS[argument.type](argument, value)
    return found


def defaults(arguments: Sequence[Argument]) -> Any:
    """Return an operation's default arguments, for a handler that calls another."""
    return {argument.name: argument.default for argument in arguments}


def _refuse(argument: Argument, value: object, expected: str) -> UsageError:
    shown = repr(value)
    shown = shown if len(shown) <= 60 else shown[:60] + "…"
    return UsageError(f"{argument.name} is {shown}", hint=f"it must be {expected}")


def _too_many(argument: Argument, count: str, most: int) -> UsageError:
    return UsageError(f"{argument.name} has {count}", hint=f"it may have at most {most}")


def _text(argument: Argument, value: object) -> str:
    if not isinstance(value, str):
        raise _refuse(argument, value, "a text")
    size = len(_encoded(argument, value))
    if size > argument.bytes_max:
        raise _too_many(argument, f"{size} bytes", argument.bytes_max)
    if "\0" in value and argument.is_path:
        raise _refuse(argument, value, "a path without a NUL character")
    if argument.choices and value not in argument.choices:
        raise _refuse(argument, value, "one of " + ", ".join(argument.choices))
    return value


def _number(argument: Argument, value: object) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise _refuse(argument, value, "a number")
    # A whole number may be too great to be compared as a float; JSON has NaN and infinities.
    if isinstance(value, float) and not math.isfinite(value):
        raise _refuse(argument, value, "a number")
    low, high = argument.least, argument.most
    if (low is not None and value < low) or (high is not None and value > high):
        until = "any" if high is None else f"{high:g}"
        raise _refuse(argument, value, f"{0 if low is None else low:g} to {until}")
    return value


def _int(argument: Argument, value: object) -> int:
    if not isinstance(value, int):
        raise _refuse(argument, value, "a whole number")
    return cast("int", _number(argument, value))


def _flag(argument: Argument, value: object) -> bool:
    if not isinstance(value, bool):
        raise _refuse(argument, value, "true or false")
    return value


def _list(argument: Argument, value: object) -> list[Any]:
    if not isinstance(value, list):
        raise _refuse(argument, value, "a list")
    if len(value) > ITEMS_MAX:
        raise _too_many(argument, f"{len(value)} items", ITEMS_MAX)
    return value


def _texts(argument: Argument, value: object) -> tuple[str, ...]:
    return tuple(_text(argument, item) for item in _list(argument, value))


def _pairs(argument: Argument, value: object) -> tuple[tuple[str, Any], ...]:
    """Pairs, or an object, as people write it by hand; a list in it is several members."""
    found = []
    if isinstance(value, dict):
        is_one = argument.name == "set"
        value = [
            [name, each]
            for name, one in value.items()
            for each in (one if isinstance(one, list) and not is_one else [one])
        ]
    for item in _list(argument, value):
        if not isinstance(item, list) or len(item) != 2:
            raise _refuse(argument, item, "[name, value]")
        _check_value(argument, item[1], VALUE_DEPTH_MAX)
        found.append((_text(argument, item[0]), item[1]))
    return tuple(found)


def _check_value(argument: Argument, value: object, levels: int) -> None:
    """Refuse a field value that nests deeper than *levels*, or has text that is not Unicode."""
    if isinstance(value, str):
        _encoded(argument, value)
    elif isinstance(value, list | dict):
        if levels == 0:
            raise _too_many(argument, "a value that nests deeper", VALUE_DEPTH_MAX)
        for item in (*value, *value.values()) if isinstance(value, dict) else value:
            _check_value(argument, item, levels - 1)


def _encoded(argument: Argument, text: str) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError:
        raise _refuse(argument, text, "a text of Unicode characters") from None


_CHECKS: Final[Mapping[ArgumentType, Callable[[Argument, object], Any]]] = {
    "text": _text,
    "int": _int,
    "number": _number,
    "flag": _flag,
    "texts": _texts,
    "pairs": _pairs,
}
