"""
Encoding of plain message classes for the wire and disk: a class number, then the fields.

Fields are numbers, flags, bytes, sequences and nested classes, as the class declares. Data of any
other shape is rejected before an instance is created.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache
from operator import attrgetter
from typing import Any, Final, TypeAliasType, get_args, get_origin, get_type_hints

from attrs import fields, has

from capability.errors import FormError
from capability.form import array, binary, record, unsigned
from capability.ids import NodeKey, WorknodeId
from crdt.codec import Value

#: Bytes of one field, and items of one sequence. A peer message cannot hold more.
FIELD_BYTES_MAX: Final = 1024 * 1024
ITEMS_MAX: Final = 4_096
_PLAIN: Final = frozenset({int, bool, bytes, NodeKey, WorknodeId})


def write(value: Any) -> Value:
    """Convert a message or field to a codec value."""
    kind: Any = type(value)
    encoded: Value = _writer(kind)(value)
    return encoded


def read(value: Value, kind: Any) -> Any:
    """
    Convert decoded MessagePack data to *kind*, a consensus message class or a field type.

    Raises:
        FormError: The value has a different shape.
    """
    return _reader(kind)(value)


@cache
def _writer(kind: Any) -> Callable[[Any], Any]:
    """Build and cache the function that converts instances of *kind* to serializable tuples."""
    if kind is tuple:
        return lambda value: tuple(map(write, value))
    if not has(kind):
        return lambda value: value
    types = get_type_hints(kind)
    names = [field.name for field in fields(kind)]
    if len(names) > 1 and {types[name] for name in names} <= _PLAIN:
        return attrgetter(*names)
    return lambda value: tuple(write(getattr(value, name)) for name in names)


@cache
def _reader(kind: Any) -> Callable[[Value], Any]:
    """Build and cache the function that validates decoded data and converts it to *kind*."""
    if isinstance(kind, TypeAliasType):
        return _reader(kind.__value__)
    if has(kind):
        return _message(kind)
    if get_origin(kind) is tuple:
        item = _reader(get_args(kind)[0])
        return lambda value: tuple(map(item, array(value, "sequence", most=ITEMS_MAX)))
    if kind is bool:
        return _flag
    if kind is int:
        return lambda value: unsigned(value, "number")
    return lambda value: binary(value, "field", most=FIELD_BYTES_MAX)


def _message(kind: Any) -> Callable[[Value], Any]:
    types = get_type_hints(kind)
    readers = [_reader(types[field.name]) for field in fields(kind)]

    def read_fields(value: Value) -> Any:
        values = record(value, len(readers), kind.__name__)
        return kind(*(reader(item) for reader, item in zip(readers, values, strict=True)))

    return read_fields


def _flag(value: Value) -> bool:
    if not isinstance(value, bool):
        raise FormError(
            f"malformed consensus message: expected a flag (true or false), got {value!r:.80}"
        )
    return value


def write_tagged(value: Any, kinds: Sequence[type]) -> Value:
    """Convert a message to (index of its class in *kinds*, fields), ready for serialization."""
    return (kinds.index(type(value)), write(value))


def read_tagged(value: Value, kinds: Sequence[type]) -> Any:
    """Rebuild a message from (index of its class in *kinds*, fields). Raises FormError."""
    number, fields_ = record(value, 2, "message")
    return read(fields_, kinds[unsigned(number, "message", most=len(kinds) - 1)])
