"""
The codec of peer messages and of consensus records, which it derives from their classes.

An instance is an array of its fields in their order. A field's annotation gives its type and its
limit, as in `Annotated[int, Size(1, 16)]`:

- Numbers are unsigned. A `NodeKey` and a `WorknodeId` have their fixed lengths.
- Bytes, text and `tuple[X, ...]` need a `Size`. `tuple[X, Y]` and classes are nested arrays.
- `X | None` and `X | Literal[b""]` may be absent.
- A field of any other shape has a `Codec` of its own in place of the `Size`.

A rule that no single annotation can state belongs in the class's method `check_form`, which raises
FormError. Only decoding checks anything.
"""

from collections.abc import Callable, Sequence
from enum import IntEnum
from functools import cache, partial
from operator import attrgetter, call
from types import NoneType
from typing import (
    Annotated,
    Any,
    Final,
    NamedTuple,
    TypeAliasType,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

from attrs import fields

from capability.errors import FormError
from capability.form import array, binary, fixed, record, text, unsigned
from capability.ids import WORKNODE_BYTES, NodeKey, WorknodeId
from capability.keys import PUBLIC_BYTES
from capability.limits import INT_MAX
from crdt.codec import Value

_ID_BYTES: Final = frozendict({NodeKey: PUBLIC_BYTES, WorknodeId: WORKNODE_BYTES})


class Size(NamedTuple):
    """The range of a number, or of the length of a sequence, of bytes, or of a text in UTF-8."""

    least: int = 0
    most: int = INT_MAX


class Fallback(NamedTuple):
    """The limits of fields that declare none. *binary* also replaces those of keys and ids."""

    binary: Size
    sequence: Size


def as_is(value: Any) -> Any:
    return value


class Codec(NamedTuple):
    """Converts between plain values and one type. *read* validates, and raises only FormError."""

    read: Callable[[Any], Any]
    write: Callable[[Any], Any] = as_is


@cache
def codec_of(kind: Any, fallback: Fallback | None = None) -> Codec:
    """Return the codec of a class or a type alias. Raises TypeError if a field lacks a limit."""
    return _derive(kind, kind.__name__, None, fallback)


def _derive(hint: Any, what: str, size: Size | None, fallback: Fallback | None) -> Codec:
    """Return the codec of the field *what*, whose annotation has *hint* and *size*."""
    origin = get_origin(hint)
    if isinstance(hint, TypeAliasType):
        return _derive(hint.__value__, what, size, fallback)
    if origin is Annotated:
        inner, mark = get_args(hint)
        return mark if isinstance(mark, Codec) else _derive(inner, what, mark, fallback)
    if origin is Union:
        present, absent = get_args(hint)
        (placeholder,) = (None,) if absent is NoneType else get_args(absent)
        return _optional(_derive(present, what, size, fallback), placeholder)
    if origin is tuple:
        return _tuple(get_args(hint), what, size, fallback)
    if hint is bytes or hint is str or hint in _ID_BYTES:
        return _string(hint, what, size or (fallback and fallback.binary))
    return _number(hint, what, size or Size()) if issubclass(hint, int) else _class(hint, fallback)


def _number(hint: type[int], what: str, size: Size) -> Codec:
    if hint is bool:
        return Codec(partial(_read_flag, what=what))
    if issubclass(hint, IntEnum):
        return Codec(partial(_read_member, kind=hint, what=what), int)
    return Codec(partial(unsigned, what=what, least=size.least, most=size.most))


def _read_flag(value: Value, what: str) -> bool:
    if not isinstance(value, bool):
        raise FormError(f"malformed {what}: expected true or false, got {value!r:.80}")
    return value


def _read_member(value: Value, kind: type[IntEnum], what: str) -> IntEnum:
    try:
        return kind(unsigned(value, what))
    except ValueError as error:
        raise FormError(f"malformed {what}: {value!r:.80} is no {kind.__name__}") from error


def _string(hint: Any, what: str, size: Size | None) -> Codec:
    if size is None and hint in _ID_BYTES:
        size = Size(_ID_BYTES[hint], _ID_BYTES[hint])
    if size is None:
        raise TypeError(f"{what} needs a Size")
    if size.least == 0:
        return Codec(partial(text if hint is str else binary, what=what, most=size.most))
    if hint is str or size.least != size.most:
        raise TypeError(f"{what} may have a least length only as bytes of a fixed length")
    return Codec(partial(fixed, size=size.most, what=what))


def _optional(present: Codec, placeholder: bytes | None) -> Codec:
    def read(value: Value) -> Any:
        return value if value == placeholder else present.read(value)

    def write(value: Any) -> Any:
        return value if value == placeholder else present.write(value)

    return Codec(read, as_is if present.write is as_is else write)


def _tuple(hints: Sequence[Any], what: str, size: Size | None, fallback: Fallback | None) -> Codec:
    if hints[-1] is not ...:
        return _record([_derive(hint, what, None, fallback) for hint in hints], what)
    if (size := size or (fallback and fallback.sequence)) is None:
        raise TypeError(f"{what} needs a Size")
    least, most = size
    read_item, write_item = _derive(hints[0], what, None, fallback)

    def read(value: Value) -> tuple[Any, ...]:
        return tuple(map(read_item, array(value, what, least=least, most=most)))

    def write(items: tuple[Any, ...]) -> tuple[Any, ...]:
        return tuple(map(write_item, items))

    return Codec(read, as_is if write_item is as_is else write)


def _record(parts: Sequence[Codec], what: str) -> Codec:
    """Return the codec of a tuple that has one item for each of *parts*."""
    readers = [part.read for part in parts]
    writers = [part.write for part in parts]
    count = len(parts)

    def read(value: Value) -> tuple[Any, ...]:
        return tuple(map(call, readers, record(value, count, what), strict=True))

    def write(items: tuple[Any, ...]) -> tuple[Any, ...]:
        return tuple(map(call, writers, items, strict=True))

    return Codec(read, as_is if all(writer is as_is for writer in writers) else write)


def _class(kind: Any, fallback: Fallback | None) -> Codec:
    what = kind.__name__
    hints = get_type_hints(kind, include_extras=True)
    names = [field.name for field in fields(kind)]
    parts = [_derive(hints[name], f"{what}.{name}", None, fallback) for name in names]
    readers = [part.read for part in parts]
    count = len(parts)
    check_form = getattr(kind, "check_form", None)
    getters = [(attrgetter(name), part.write) for name, part in zip(names, parts, strict=True)]

    def read(value: Value) -> Any:
        values = zip(readers, record(value, count, what), strict=True)
        instance = kind(*[read_field(item) for read_field, item in values])
        if check_form is not None:
            check_form(instance)
        return instance

    def write(instance: Any) -> tuple[Any, ...]:
        return tuple([write_field(get(instance)) for get, write_field in getters])

    # `attrgetter` returns a tuple only for several names.
    is_plain = count > 1 and all(part.write is as_is for part in parts)
    return Codec(read, attrgetter(*names) if is_plain else write)
