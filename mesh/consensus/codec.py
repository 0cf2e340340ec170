"""
Encoding of plain message classes for the wire and disk: a class number, then the fields.

`mesh.core.message_codec` derives it from the classes. All their fields share two limits, and the
length of a key or an id is not fixed here, since `NO_KEY` is empty.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from capability.form import record, unsigned
from crdt.codec import Value
from mesh.core.message_codec import Fallback, Size, codec_of

#: Bytes of one field, and items of one sequence. A peer message cannot hold more.
FIELD_BYTES_MAX: Final = 1024 * 1024
ITEMS_MAX: Final = 4_096
_LIMITS: Final = Fallback(binary=Size(most=FIELD_BYTES_MAX), sequence=Size(most=ITEMS_MAX))


def write(value: Any) -> Value:
    """Convert a message or a record to plain values."""
    kind: Any = type(value)
    encoded: Value = codec_of(kind, _LIMITS).write(value)
    return encoded


def read(value: Value, kind: Any) -> Any:
    """
    Convert decoded MessagePack data to *kind*, the class of a message or a record.

    Raises:
        FormError: The value has a different shape.
    """
    return codec_of(kind, _LIMITS).read(value)


def write_tagged(value: Any, kinds: Sequence[type]) -> Value:
    """Convert a message to (index of its class in *kinds*, fields), ready for serialization."""
    return (kinds.index(type(value)), write(value))


def read_tagged(value: Value, kinds: Sequence[type]) -> Any:
    """Rebuild a message from (index of its class in *kinds*, fields). Raises FormError."""
    number, fields_ = record(value, 2, "message")
    return read(fields_, kinds[unsigned(number, "message", most=len(kinds) - 1)])
