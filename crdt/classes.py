"""
Faster construction of attrs classes.

A node defines about four hundred of them at start-up. For each, attrs compiles `__repr__`, which is
used only in logs and debuggers, and `__eq__` and `__hash__`, which few classes need. This module
uses generic methods instead of compiling them.
"""

from collections.abc import Callable
from functools import partial
from operator import attrgetter
from reprlib import recursive_repr
from typing import TYPE_CHECKING, Any

import attrs
from attrs import field

__all__ = ["define", "field", "frozen"]


@recursive_repr()
def _described(self: Any) -> str:
    """Return the same repr as attrs would."""
    shown = []
    for each in attrs.fields(type(self)):
        if each.repr is not False:
            value = getattr(self, each.name, attrs.NOTHING)
            text = repr(value) if each.repr is True else each.repr(value)
            shown.append(f"{each.name}={text}")
    return f"{type(self).__qualname__.rsplit('>.', 1)[-1]}({', '.join(shown)})"


def _compared_by_fields(cls: Any, *, is_frozen: bool) -> Any:
    """Give *cls* the same equality and hashing as attrs would."""
    values = attrgetter("__class__.__name__", *(each.name for each in attrs.fields(cls) if each.eq))

    def is_equal(self: object, other: object) -> Any:
        if other.__class__ is not self.__class__:
            return NotImplemented
        return values(self) == values(other)

    cls.__eq__ = is_equal
    cls.__hash__ = (lambda self: hash(values(self))) if is_frozen else None
    return cls


def _made_by(maker: Callable[..., Any]) -> Callable[..., Any]:
    def make(cls: Any = None, **options: Any) -> Any:
        if cls is None:
            return partial(make, **options)
        if "__repr__" not in cls.__dict__:
            cls.__repr__ = _described
        if (
            options
            or issubclass(cls, BaseException)
            or cls.__dict__.keys() & {"__eq__", "__hash__"}
        ):
            return maker(cls, **options)
        return _compared_by_fields(maker(cls, eq=False), is_frozen=maker is attrs.frozen)

    return make


if TYPE_CHECKING:
    from attrs import define, frozen
else:
    define, frozen = _made_by(attrs.define), _made_by(attrs.frozen)
