"""Lets `returns=` accept a default that does not fit its field's type, as in `note: str = None`."""

from __future__ import annotations

import dataclasses
import typing
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache, partial, reduce
from operator import getitem
from typing import TYPE_CHECKING, Any

import attrs

if TYPE_CHECKING:
    from cattrs import Converter


def accept_own_defaults(converter: Converter) -> None:
    """Make *converter* accept such defaults in dataclasses, attrs classes and named tuples."""

    def as_named_tuple(value: Any, kind: Any) -> Any:
        misfits = _misfits(kind, converter)
        types = typing.get_type_hints(kind)
        return kind._make(
            it if _is_in(misfits, name, it) else converter.structure(it, types[name])
            for name, it in zip(kind._fields, value, strict=True)
        )

    def is_named_tuple_with_misfits(kind: Any) -> bool:
        return hasattr(kind, "_field_defaults") and bool(_misfits(kind, converter))

    converter.register_structure_hook_factory(
        _has_plain_defaults, partial(hook_for_class, converter)
    )
    converter.register_structure_hook_func(is_named_tuple_with_misfits, as_named_tuple)


def hook_for_class(converter: Converter, kind: Any) -> Callable[[Any, Any], Any]:
    """Return what makes an instance of a dataclass or an attrs class from its JSON value."""
    structure = converter.gen_structure_attrs_fromdict(kind)

    def hook(value: Any, _: Any) -> Any:
        if isinstance(value, dict) and (misfits := _misfits(kind, converter)):
            value = {name: it for name, it in value.items() if not _is_in(misfits, name, it)}
        return structure(value, kind)

    return hook


def _is_in(misfits: Mapping[str, Any], name: str, value: object) -> bool:
    return name in misfits and misfits[name] == value


def _has_plain_defaults(kind: Any) -> bool:
    origin = typing.get_origin(kind) or kind
    return (dataclasses.is_dataclass(origin) or attrs.has(origin)) and bool(_plain_defaults(origin))


def _plain_defaults(kind: Any) -> dict[str, Any]:
    """Return the defaults that are strings, numbers, booleans or None, by field name."""
    if dataclasses.is_dataclass(kind):
        defaults = {it.name: it.default for it in dataclasses.fields(kind)}
    elif attrs.has(kind):
        defaults = {it.name: it.default for it in attrs.fields(kind)}
    else:
        defaults = kind._field_defaults
    return {name: it for name, it in defaults.items() if isinstance(it, str | int | float | None)}


@cache
def _misfits(kind: Any, converter: Converter) -> dict[str, Any]:
    """Return the defaults that *converter* would refuse, or would change from None to a value."""
    origin = typing.get_origin(kind) or kind
    try:
        types = typing.get_type_hints(origin)
    except NameError:
        return {}
    return {
        name: default
        for name, default in _plain_defaults(origin).items()
        if name in types and not _fits(default, types[name], converter)
    }


def _fits(default: object, kind: Any, converter: Converter) -> bool:
    with suppress(Exception):
        return (converter.structure(default, kind) is None) == (default is None)
    return False


def model_with_own_defaults(dump: Any, error: Any, validate: Callable[[Any], Any]) -> Any:
    """
    Validate a Pydantic model's *dump* again, without the values that *error* has refused.

    Return the model if its defaults equal the removed values, and otherwise None.
    """
    with suppress(Exception):
        refused = {it["loc"]: reduce(getitem, it["loc"], dump) for it in error.errors()}
        for *outer, name in refused:
            del reduce(getitem, outer, dump)[name]
        model = validate(dump)
        completed = model.model_dump(mode="json", warnings=False)
        if all(reduce(getitem, place, completed) == it for place, it in refused.items()):
            return model
    return None
