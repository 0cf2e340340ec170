"""Decoding of the values that lattices store as canonical bytes."""

from collections.abc import Iterable

from crdt.codec import Value, decode

__all__ = ["decoded", "sorted_values"]


def decoded(data: bytes) -> Value:
    """Deserialize a value from the canonical bytes in which a CRDT stores it."""
    return decode(data, size_max=len(data))


def sorted_values(encodings: Iterable[bytes]) -> tuple[Value, ...]:
    """Decode the distinct serialized values in *encodings*, in the order of their bytes."""
    return tuple(decoded(data) for data in sorted(set(encodings)))
