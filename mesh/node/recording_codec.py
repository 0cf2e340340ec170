"""
Encoding of inputs and effects as plain values, for recordings and their digests.

    scalar            itself
    tuple or list     ["t", item…]
    float             ["f", hexadecimal text]
    attrs instance    ["@", class name, field…]

Digests are never decoded, so they accept more: an error is encoded as its class and message, a
mapping as its pairs in order, and anything else as the name of its type.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from types import ModuleType
from typing import Any, Final

import attrs

from crdt.codec import Value, decode, encode
from crdt.errors import CodecError
from mesh.core import inputs, writes
from mesh.core.errors import StorageError

#: A write's value nests 16 deep, and each enclosing tuple or class of an input adds a level.
DEPTH_MAX: Final = 64
DIGEST_BYTES: Final = 16


def _classes(*modules: ModuleType) -> dict[str, type]:
    return {
        name: member
        for module in modules
        for name, member in vars(module).items()
        if isinstance(member, type) and attrs.has(member)
    }


#: The classes that may occur in a recording.
KNOWN: Final[Mapping[str, type]] = _classes(inputs, writes)


def structure(source: object) -> Value:
    """Convert an object to nested tuples of scalars, which can be serialized in a recording."""
    if source is None or isinstance(source, bool | int | str | bytes):
        return source
    if isinstance(source, float):
        return ("f", source.hex())
    if isinstance(source, tuple | list):
        return ("t", *map(structure, source))
    kind = type(source)
    if attrs.has(kind):
        values = (getattr(source, a.name) for a in attrs.fields(kind))
        return ("@", kind.__name__, *map(structure, values))
    if isinstance(source, BaseException):
        return ("!", type(source).__name__, str(source))
    if isinstance(source, Mapping):
        pairs = sorted((str(key), structure(value)) for key, value in source.items())
        return ("m", *(item for pair in pairs for item in pair))
    return ("?", type(source).__name__)


def restore(value: Value, known: Mapping[str, type] = KNOWN) -> Any:
    """
    Rebuild a recorded object from the nested tuples of scalars that represent it.

    Raises:
        StorageError: Its class is unknown, so the recording is from another version.
    """
    match value:
        case None | bool() | int() | str() | bytes():
            return value
        case ("f", str(text)):
            return float.fromhex(text)
        case ("t", *items):
            return tuple(restore(item, known) for item in items)
        case ("@", str(name), *fields) if name in known:
            try:
                return known[name](*(restore(item, known) for item in fields))
            except TypeError as error:
                raise _version_error(value) from error
        case _:
            raise _version_error(value)


def _version_error(value: Value) -> StorageError:
    return StorageError(
        f"the recording was made by another version, and has an unknown value: {str(value)[:80]}"
    )


def pack(item: object) -> bytes:
    """Serialize an object, such as a state machine input, for a recording of a node's run."""
    return encode(structure(item), depth_max=DEPTH_MAX)


def unpack(data: bytes) -> Any:
    """Deserialize an object from a recording of a node's run. Raise StorageError if invalid."""
    try:
        return restore(decode(data, size_max=len(data), depth_max=DEPTH_MAX))
    except CodecError as error:
        raise StorageError(f"the recording of the node's inputs is damaged: {error}") from error


def digest(items: Iterable[object]) -> bytes:
    """Hash *items* in order; an object that cannot be encoded contributes only its type."""
    hashed = hashlib.blake2b(digest_size=DIGEST_BYTES)
    for item in items:
        try:
            data = pack(item)
        except CodecError:
            data = type(item).__name__.encode()
        hashed.update(len(data).to_bytes(4, "big") + data)
    return hashed.digest()
