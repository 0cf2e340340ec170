"""Argument validation, shared by every interface."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, cast

from mesh.core.errors import UsageError
from mesh.operations.spec import Argument, ArgumentType

#: The maximum length of a list argument.
ITEMS_MAX: Final = 1_000
#: The maximum nesting of lists and objects in a field's value.
VALUE_DEPTH_MAX: Final = 16


#: Arguments that every operation accepts: the caller's session, and the detail of the result.
COMMON: Final = (
    Argument("session", bytes_max=64),
    Argument("answer", default="full", choices=("full", "short")),
)


def check(arguments: Sequence[Argument], args: object) -> dict[str, Any]:
    """
    Validate *args* against *arguments*, and return them with the defaults filled in.

    Raises:
        UsageError: An argument is missing, unknown or malformed. The first such one is named.
    """
    if not isinstance(args, Mapping):
        raise UsageError(
            "the arguments are not a JSON object", hint='send an object, such as {"node": "/"}'
        )
    accepted = (*arguments, *COMMON)
    checked: dict[str, Any] = defaults(accepted)
    for name in args:
        if name not in checked:
            accepted_names = ", ".join(sorted(checked))
            raise UsageError(
                f"unknown argument {name!r:.60}", hint=f"the arguments are: {accepted_names}"
            )
    for argument in accepted:
        if argument.name not in args and not argument.required:
            continue
        value = args.get(argument.name)
        if value is None:
            if argument.required:
                raise UsageError(
                    f"the argument {argument.name} is missing", hint="add it and try again"
                )
        elif (argument.is_multiple or argument.is_any_of) and isinstance(value, list):
            checked[argument.name] = _texts(argument, value)
        else:
            checked[argument.name] = _CHECKS[argument.type](argument, value)
    return checked


def defaults(arguments: Sequence[Argument]) -> Any:
    """Return the default values of an operation's arguments, for a handler that calls another."""
    return {argument.name: argument.default for argument in arguments}


def any_of(value: str | tuple[str, ...] | None) -> tuple[str, ...]:
    """Return the values of a filter that `is_any_of`; none if it was not given."""
    return (value,) if isinstance(value, str) else value or ()


def _invalid(argument: Argument, value: object, expected: str) -> UsageError:
    text = repr(value)
    text = text if len(text) <= 60 else text[:60] + "…"
    return UsageError(f"invalid {argument.name}: {text}", hint=f"it must be {expected}")


def _too_many(argument: Argument, count: str, limit: int) -> UsageError:
    return UsageError(f"{argument.name} has {count}", hint=f"it may have at most {limit}")


def _text(argument: Argument, value: object) -> str:
    if not isinstance(value, str):
        raise _invalid(argument, value, "a string")
    size = len(value if value.isascii() else _encoded(argument, value))
    if size > argument.bytes_max:
        raise _too_many(argument, f"{size} bytes", argument.bytes_max)
    if "\0" in value and argument.is_path:
        raise _invalid(argument, value, "a path without a NUL character")
    if argument.choices and value not in argument.choices:
        raise _invalid(argument, value, "one of " + ", ".join(argument.choices))
    return value


def _number(argument: Argument, value: object) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise _invalid(argument, value, "a number")
    # JSON has NaN and infinities. Test only floats: a huge int would overflow `isfinite`.
    if isinstance(value, float) and not math.isfinite(value):
        raise _invalid(argument, value, "a number")
    low, high = argument.least, argument.most
    if (low is not None and value < low) or (high is not None and value > high):
        until = "any" if high is None else f"{high:g}"
        raise _invalid(argument, value, f"{0 if low is None else low:g} to {until}")
    return value


def _int(argument: Argument, value: object) -> int:
    if not isinstance(value, int):
        raise _invalid(argument, value, "a whole number")
    return cast("int", _number(argument, value))


def _flag(argument: Argument, value: object) -> bool:
    if not isinstance(value, bool):
        raise _invalid(argument, value, "true or false")
    return value


def _list(argument: Argument, value: object) -> list[Any]:
    if not isinstance(value, list):
        raise _invalid(argument, value, "a list")
    if len(value) > ITEMS_MAX:
        raise _too_many(argument, f"{len(value)} items", ITEMS_MAX)
    return value


def _texts(argument: Argument, value: object) -> tuple[str, ...]:
    return tuple(_text(argument, item) for item in _list(argument, value))


def _pairs(argument: Argument, value: object) -> tuple[tuple[str, Any], ...]:
    """
    Validate [name, value] pairs, which may also be sent as a JSON object.

    In an object, a list value gives one pair per element. Only the argument named `set`, which
    assigns whole field values, keeps a list as one value.
    """
    checked = []
    if isinstance(value, dict):
        is_set = argument.name == "set"
        value = [
            [name, member]
            for name, values in value.items()
            for member in (values if isinstance(values, list) and not is_set else [values])
        ]
    for item in _list(argument, value):
        if not isinstance(item, list) or len(item) != 2:
            raise _invalid(argument, item, "[name, value]")
        _check_value(argument, item[1], VALUE_DEPTH_MAX)
        checked.append((_text(argument, item[0]), item[1]))
    return tuple(checked)


def _check_value(argument: Argument, value: object, levels: int) -> None:
    """Refuse a field value that nests deeper than *levels*, or has text that is not Unicode."""
    if isinstance(value, str):
        if not value.isascii():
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
        raise _invalid(argument, text, "valid Unicode text") from None


_CHECKS: Final[Mapping[ArgumentType, Callable[[Argument, object], Any]]] = {
    "text": _text,
    "int": _int,
    "number": _number,
    "flag": _flag,
    "texts": _texts,
    "pairs": _pairs,
}
