"""Taking a value apart. A *record* is a dataclass, or an attrs or Pydantic model."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from typing import Any, Final

from crdt.memo import memoized
from mesh.api.sdk.typed.forms import in_order
from mesh.api.sdk.values import class_fields, field_names

COLLECTIONS: Final = (list, tuple, set, frozenset, deque)
MAPPINGS: Final = (dict, frozendict)
#: The classes whose answers are remembered, since every member of every value asks. A guess.
CLASSES_MAX: Final = 1_024


@memoized(CLASSES_MAX)
def is_model(cls: type) -> bool:
    return hasattr(cls, "model_validate_json")


@memoized(CLASSES_MAX)
def is_record(cls: type) -> bool:
    return is_model(cls) or field_names(cls) is not None


@memoized(CLASSES_MAX)
def without_arguments(cls: type) -> type:
    """Return a class without the type arguments that a Pydantic model has in it."""
    generic = getattr(cls, "__pydantic_generic_metadata__", None)
    return (generic and generic["origin"]) or cls


def members_of(value: Any) -> Mapping[Any, Any] | None:
    """Return a value's members by name, key or position, in the order of its JSON; else None."""
    reader = _reader_of(type(value))
    return None if reader is None else reader(value)


@memoized(CLASSES_MAX)
def _reader_of(cls: Any) -> Callable[[Any], Mapping[Any, Any] | None] | None:
    if issubclass(cls, set | frozenset):
        return lambda value: dict(enumerate(in_order(value)))
    if issubclass(cls, COLLECTIONS):
        return lambda value: dict(enumerate(value))
    if issubclass(cls, Mapping):
        return lambda value: value
    if is_model(cls):
        return _model_members
    return class_fields if is_record(cls) else None


def _model_members(model: Any) -> Mapping[str, Any]:
    # A model may have an `__iter__` of its own, and its `__dict__` also holds cached values.
    stored = model.__dict__
    fields = {name: stored[name] for name in model.__pydantic_fields__ if name in stored}
    return fields | (getattr(model, "__pydantic_extra__", None) or {})


def replaced(value: Any, changes: Mapping[Any, Any]) -> Any:
    """Return *value* with other members. A dictionary or a record is changed in place."""
    if isinstance(value, deque):
        return type(value)({**dict(enumerate(value)), **changes}.values(), value.maxlen)
    if isinstance(value, frozendict):
        return type(value)({**value, **changes})
    if isinstance(value, COLLECTIONS):
        members = {**(members_of(value) or {}), **changes}.values()
        return getattr(value, "_make", type(value))(members)
    for name, member in changes.items():
        if isinstance(value, dict):
            value[name] = member
        elif name in (getattr(value, "__pydantic_extra__", None) or ()):
            value.__pydantic_extra__[name] = member
        else:
            # The class may be frozen, or may convert what is assigned.
            object.__setattr__(value, name, member)
    return value


def are_equal(one: object, other: object) -> bool:
    """Like `==`, but false where that raises or gives an array."""
    try:
        return (one == other) is True
    except Exception:  # noqa: BLE001 - the class's own code
        return False
