"""
Faster construction of attrs classes.

A node defines about four hundred of them at start-up. For each, attrs compiles `__repr__`, which is
used only in logs and debuggers, and `__eq__` and `__hash__`, which few classes need. This module
uses generic methods instead of compiling them.

The `__init__` of a frozen class calls a function for each field. `statically_frozen` is for the
internal values that a node creates for every entry: only mypy and the tests forbid writes to them.
"""

from collections.abc import Callable
from functools import partial
from operator import attrgetter
from reprlib import recursive_repr
from typing import TYPE_CHECKING, Any

import attrs
from attrs import field

__all__ = ["define", "field", "frozen", "statically_frozen"]

#: Whether `statically_frozen` classes that are defined from now on refuse writes. Tests set it.
checks_every_write = False


@recursive_repr()
def _repr(self: Any) -> str:
    """Return the same repr as attrs would."""
    parts = []
    for attribute in attrs.fields(type(self)):
        if attribute.repr is not False:
            value = getattr(self, attribute.name, attrs.NOTHING)
            text = repr(value) if attribute.repr is True else attribute.repr(value)
            parts.append(f"{attribute.name}={text}")
    return f"{type(self).__qualname__.rsplit('>.', 1)[-1]}({', '.join(parts)})"


def _compared_by_fields(cls: Any, *, is_frozen: bool) -> Any:
    """Give *cls* field-by-field equality and hashing like attrs does, without compiling code."""
    values = attrgetter(
        "__class__.__name__", *(attribute.name for attribute in attrs.fields(cls) if attribute.eq)
    )

    def is_equal(self: object, other: object) -> Any:
        if other.__class__ is not self.__class__:
            return NotImplemented
        return values(self) == values(other)

    cls.__eq__ = is_equal
    cls.__hash__ = (lambda self: hash(values(self))) if is_frozen else None
    return cls


def _wrap_decorator(decorator: Callable[..., Any]) -> Callable[..., Any]:
    def decorate(cls: Any = None, **options: Any) -> Any:
        if cls is None:
            return partial(decorate, **options)
        if "__repr__" not in cls.__dict__:
            cls.__repr__ = _repr
        if (
            options
            or issubclass(cls, BaseException)
            or cls.__dict__.keys() & {"__eq__", "__hash__"}
        ):
            return decorator(cls, **options)
        return _compared_by_fields(decorator(cls, eq=False), is_frozen=decorator is attrs.frozen)

    return decorate


def _statically_frozen(cls: Any = None, **options: Any) -> Any:
    if cls is None:
        return partial(_statically_frozen, **options)
    cls.__repr__ = cls.__dict__.get("__repr__", _repr)
    decorator = attrs.frozen if checks_every_write else attrs.define
    made = decorator(cls, **{**options, "eq": False})
    return _compared_by_fields(made, is_frozen=True) if options.get("eq", True) else made


if TYPE_CHECKING:
    from attrs import define, frozen
    from attrs import frozen as statically_frozen
else:
    statically_frozen = _statically_frozen
    define = _wrap_decorator(attrs.define)
    frozen = _wrap_decorator(attrs.frozen)
