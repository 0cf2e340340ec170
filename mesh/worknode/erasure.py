"""Erasure: overwrites redacted text in the values of operations, keeping their size."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from capability import ops
from crdt.codec import Value

#: The position of the value among an operation's fields, by its code.
_VALUE_AT: Final[dict[Value, int]] = {
    **dict.fromkeys((ops.OP_REGISTER, ops.OP_MULTI_VALUE, ops.OP_ADD, ops.OP_APPEND), 6),
    ops.OP_RESULT: 6,
    ops.OP_EMIT: 5,
}


def erased_operation(fields: tuple[Value, ...], secrets: Sequence[str]) -> tuple[Value, ...]:
    """Return the fields of a well-formed operation with *secrets* erased from its value."""
    at = _VALUE_AT.get(fields[0])
    return fields if at is None else (*fields[:at], erased(fields[at], secrets), *fields[at + 1 :])


def erased(value: Value, secrets: Sequence[str]) -> Value:
    """Return *value* with an asterisk for each byte of *secrets*."""
    if isinstance(value, tuple):
        return tuple(erased(item, secrets) for item in value)
    for secret in secrets:
        data = secret.encode()
        if isinstance(value, str):
            value = value.replace(secret, "*" * len(data))
        elif isinstance(value, bytes):
            value = value.replace(data, b"*" * len(data))
    return value
