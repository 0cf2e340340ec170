"""
Format checks shared by all decoders of signed data; each raises only FormError.

A check returns its argument with a narrowed type, so a decoder reads like the format's
specification. `what` is the field's name in docs/development/formats/log.md.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise

from capability.errors import FormError
from capability.limits import BODY_BYTES_MAX, DEPTH_MAX, INT_MAX
from crdt.codec import Value, decode, encode
from crdt.errors import CodecError

__all__ = [
    "Value",
    "array",
    "ascending",
    "binary",
    "decode_body",
    "encode_body",
    "fixed",
    "record",
    "text",
    "unsigned",
]


def decode_body(body: bytes, count: int | None, what: str) -> tuple[Value, ...]:
    """Decode an entry's body into *count* unvalidated fields; any number if *count* is None."""
    try:
        value = decode(body, size_max=BODY_BYTES_MAX, depth_max=DEPTH_MAX)
    except CodecError as error:
        raise FormError(f"cannot decode the log entry's {what} record: {error}") from error
    if count is None:
        return array(value, what, most=BODY_BYTES_MAX)
    return record(value, count, what)


def encode_body(value: tuple[Value, ...], what: str) -> bytes:
    """Serialize validated fields as an entry's body. Raises FormError if it is too large."""
    try:
        body = encode(value)
    except CodecError as error:
        raise FormError(f"cannot encode the log entry's {what} record: {error}") from error
    if len(body) > BODY_BYTES_MAX:
        raise FormError(
            f"the {what} record is too large for a log entry: {len(body)} bytes, "
            f"at most {BODY_BYTES_MAX}"
        )
    return body


def record(value: Value, count: int, what: str) -> tuple[Value, ...]:
    """Require an array of exactly *count* fields."""
    if not isinstance(value, tuple) or len(value) != count:
        raise FormError(f"malformed {what}: expected an array of {count} fields, got {value!r:.80}")
    return value


def array(value: Value, what: str, *, most: int, least: int = 0) -> tuple[Value, ...]:
    """Require an array of *least* to *most* items."""
    if not isinstance(value, tuple) or not least <= len(value) <= most:
        raise FormError(f"malformed {what}: expected an array of {least} to {most} items")
    return value


def unsigned(value: Value, what: str, *, most: int = INT_MAX, least: int = 0) -> int:
    """Require an integer from *least* to *most*; bools are rejected."""
    if type(value) is not int or not least <= value <= most:
        raise FormError(
            f"malformed {what}: expected an integer {least} to {most}, got {value!r:.80}"
        )
    return value


def fixed(value: Value, size: int, what: str) -> bytes:
    """Require exactly *size* bytes."""
    if type(value) is not bytes or len(value) != size:
        raise FormError(f"malformed {what}: expected {size} bytes, got {value!r:.80}")
    return value


def binary(value: Value, what: str, *, most: int) -> bytes:
    """Require at most *most* bytes."""
    if not isinstance(value, bytes) or len(value) > most:
        raise FormError(f"malformed {what}: expected at most {most} bytes, got {value!r:.80}")
    return value


def text(value: Value, what: str, *, most: int) -> str:
    """Return *value* if it is text of at most *most* UTF-8 bytes; otherwise raise FormError."""
    if not isinstance(value, str) or len(value) > most or len(value.encode()) > most:
        raise FormError(
            f"malformed {what}: expected at most {most} bytes of text, got {value!r:.80}"
        )
    return value


def ascending[Key: (bytes, int, str, tuple[bytes, int])](keys: Iterable[Key], what: str) -> None:
    """Raise FormError unless *keys* strictly ascend, so that a set has only one encoding."""
    for before, after in pairwise(keys):
        if not before < after:
            raise FormError(f"malformed {what}: the list is not strictly ascending")
