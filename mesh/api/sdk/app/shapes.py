"""Inputs and results as their declared types. Unlike `returns=`, this coerces no value."""

from __future__ import annotations

import dataclasses
import inspect
import json
from collections.abc import Callable, Iterator, Mapping, MutableSequence, Sequence
from contextlib import suppress
from functools import cache, partial
from types import NoneType, UnionType
from typing import TYPE_CHECKING, Any, Final, Union, get_args, get_origin, get_type_hints

import attrs

from mesh.api.sdk.replay.defaults import hook_for_class
from mesh.api.sdk.replay.returns import JsonValue, Lossy, changed_part, new_converter, problem_of
from mesh.api.sdk.values import fields_of, result_json
from mesh.core.errors import UsageError

if TYPE_CHECKING:
    from cattrs import Converter

#: What Pydantic writes in place of a `SecretStr`.
_ASTERISKS: Final = "**********"
_PROBLEMS_MAX: Final = 5
#: The JSON values that each type accepts.
_SCALARS: Final[Mapping[type, tuple[type, ...]]] = {
    str: (str,),
    bool: (bool,),
    int: (int,),
    float: (float, int),
    NoneType: (NoneType,),
}


def hint_of(function: Callable[..., Any], name: str) -> Any:
    """Resolve only the annotation *name*, since others may use imports under `TYPE_CHECKING`."""
    function = inspect.unwrap(function)
    annotations = getattr(function, "__annotations__", {})
    if name not in annotations:
        return Any

    def only() -> None: ...

    only.__annotations__ = {name: annotations[name]}
    try:
        return get_type_hints(only, function.__globals__)[name]
    except NameError as error:
        raise UsageError(
            f"an annotation of {function.__name__} cannot be read: {error}",
            hint="define or import that class at the top level, outside `if TYPE_CHECKING`",
        ) from error


def encoded(value: object, kind: Any, what: str, *, is_exact: bool = False) -> Any:
    """
    Return *value* in a JSON form that `decoded` accepts, or raise a UsageError about *what*.

    With *is_exact*, also refuse a value that would arrive changed, for example because *kind* lacks
    one of its fields.
    """
    text = result_json(value, what, is_round_trip=True)
    if _ASTERISKS in text and (place := next(_secrets(value, ""), None)) is not None:
        where = f" at {place}" if place else ""
        raise UsageError(
            f"{what} has a secret{where}, which would arrive as asterisks",
            hint="every member can read a task; pass the secret's name, and let the worker look "
            "it up",
        )
    plain = json.loads(text)
    arrived = decoded(plain, kind, what)
    if is_exact and not _is_equal(value, arrived) and (change := changed_part(value, arrived)):
        raise UsageError(
            f"{what} would change as {_name_of(kind)}: {change}",
            hint="pass an instance of exactly that type, or add the field to it",
        )
    return plain


def decoded(plain: Any, kind: Any, what: str) -> Any:
    """Return a JSON value as an instance of *kind*. The UsageError names each wrong field."""
    if kind is Any or kind is object:
        return plain
    try:
        return _strict().structure(plain, NoneType if kind is None else kind)
    except Exception as error:
        from cattrs import transform_error  # noqa: PLC0415 - slow to import

        problems = transform_error(error, format_exception=_problem)[:_PROBLEMS_MAX]
        text = "; ".join(it.removesuffix(" @ $").replace(" @ $", " at ") for it in problems)
        raise UsageError(
            f"{what} does not fit {_name_of(kind)}: {text.replace(' at .', ' at ')}",
            hint="correct the value, or the handler's annotation",
        ) from error


def _name_of(kind: Any) -> str:
    return kind.__name__ if isinstance(kind, type) else str(kind)


def _is_equal(value: Any, other: Any) -> bool:
    return type(value) is type(other) and (value == other) is True


def _secrets(value: Any, place: str) -> Iterator[str]:
    if hasattr(value, "get_secret_value"):
        yield place
    elif (members := value if isinstance(value, Mapping) else fields_of(value)) is not None:
        for name, member in members.items():
            yield from _secrets(member, f"{place}[{name!r:.40}]")
    elif isinstance(value, list | tuple):
        for index, member in enumerate(value):
            yield from _secrets(member, f"{place}[{index}]")


def _problem(error: BaseException, kind: type | None) -> str:
    # Pydantic's own text has several lines and a link for each field.
    if isinstance(error, ValueError) and callable(errors := getattr(error, "errors", None)):
        found = ((".".join(map(str, it["loc"])), it["msg"]) for it in errors()[:_PROBLEMS_MAX])
        return ", ".join(f"{place}: {text}" if place else text for place, text in found)
    if kind is None and not isinstance(error, KeyError):
        return str(error)
    return problem_of(error, kind)


@cache
def _strict() -> Converter:
    strict = new_converter()
    for kind in _SCALARS:
        strict.register_structure_hook(kind, _as_scalar)
    strict.register_structure_hook_factory(_is_sequence, partial(_sequence_hook, strict))
    strict.register_structure_hook_func(_is_any_json, lambda value, _: value)
    strict.register_structure_hook_factory(_is_class_with_fields, partial(_class_hook, strict))
    strict.register_structure_hook_func(_is_union, _as_union)
    return strict


def _is_any_json(kind: object) -> bool:
    return kind is object or kind == JsonValue


def _as_scalar(value: Any, kind: Any) -> Any:
    base = next(it for it in kind.__mro__ if it in _SCALARS)
    if type(value) not in _SCALARS[base]:
        raise Lossy(f"{value!r:.40} is no {'None' if base is NoneType else base.__name__}")
    return None if value is None else kind(value)


def _is_sequence(kind: Any) -> bool:
    origin = get_origin(kind) or kind
    is_open_tuple = origin is tuple and get_args(kind)[1:] == (...,)
    return is_open_tuple or origin in (list, Sequence, MutableSequence)


def _sequence_hook(strict: Converter, kind: Any) -> Callable[[Any, Any], Any]:
    """Accept only a list. The default hook would split a text into its characters."""
    from cattrs.cols import list_structure_factory  # noqa: PLC0415 - slow to import

    member = next(iter(get_args(kind)), Any)
    as_list = list_structure_factory(list[member], strict)  # type: ignore[valid-type]

    def hook(value: Any, _: Any) -> Any:
        if not isinstance(value, list):
            raise Lossy(f"{value!r:.40} is no list")
        members = as_list(value, list[member])  # type: ignore[valid-type]
        return tuple(members) if get_origin(kind) is tuple else members

    return hook


def _is_class_with_fields(kind: Any) -> bool:
    origin = get_origin(kind) or kind
    return isinstance(origin, type) and (dataclasses.is_dataclass(origin) or attrs.has(origin))


def _class_hook(strict: Converter, kind: Any) -> Callable[[Any, Any], Any]:
    """Accept only an object. The default hook accepts any text if all fields have defaults."""
    structure = hook_for_class(strict, kind)

    def hook(value: Any, _: Any) -> Any:
        if not isinstance(value, dict):
            raise Lossy(f"{value!r:.40} is no object")
        return structure(value, kind)

    return hook


def _is_union(kind: Any) -> bool:
    members = [it for it in get_args(kind) if it is not NoneType]
    return get_origin(kind) in {Union, UnionType} and len(members) > 1 and kind != JsonValue


def _as_union(value: Any, kind: Any) -> Any:
    """Convert *value* to the union's first type that loses nothing, or else the first that fits."""
    fitting = []
    for member in get_args(kind):
        with suppress(Exception):
            fitting.append(candidate := _strict().structure(value, member))
            if json.loads(result_json(candidate, "", is_round_trip=True)) == value:
                return candidate
    if not fitting:
        raise Lossy(f"{value!r:.40} is none of {kind}")
    return fitting[0]
