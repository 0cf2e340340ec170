"""
Redactions: secrets that are in the log, and that every view replaces with a placeholder.

A redaction points into the signed entry that contains the secret: its id, an offset and a length.
It therefore adds no second copy and no hash that guesses could be tested against.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final, TypeVar

from capability.ops import NS_CONFIG
from crdt.cells import SET, CellKey, DotCell

if TYPE_CHECKING:
    from mesh.worknode.reading import Readable

_Document = TypeVar("_Document")

#: The root's set of pointers.
REDACTIONS: Final[CellKey] = (NS_CONFIG, "_redactions", SET)
REDACTED: Final = "(redacted)"
#: Shorter texts occur by chance, and hiding them would garble unrelated items.
SECRET_CHARS_MIN: Final = 8
#: Every string of every response is searched for each secret.
REDACTIONS_MAX: Final = 100
POINTER: Final = struct.Struct(">32sII")
#: Keys whose values programs depend on, and which cannot hold a pasted secret.
_STRUCTURAL: Final = frozenset({"id", "short", "parent", "entry", "kind", "status", "stage", "at"})


def redactions(replica: Readable) -> dict[bytes, str]:
    """
    Return the secrets to hide from output, keyed by their encoded location in the log.

    A secret is left out if the log entry that contains it has not arrived yet.
    """
    store = replica.store
    cell = store.cell(store.root, REDACTIONS)
    if not isinstance(cell, DotCell):
        return {}
    pointers = [value for _, value in cell.dots.values() if isinstance(value, bytes)]
    for pointer in pointers:
        if pointer not in store.secrets and len(pointer) == POINTER.size:
            entry_id, offset, length = POINTER.unpack(pointer)
            if body := replica.body_of(entry_id):
                store.secrets[pointer] = body[offset : offset + length].decode(errors="replace")
    secrets = ((pointer, store.secrets.get(pointer, "")) for pointer in pointers)
    return {pointer: secret for pointer, secret in secrets if len(secret) >= SECRET_CHARS_MIN}


def secrets_of(replica: Readable) -> list[str]:
    """Return the secrets to hide from output, longest first, since one may contain another."""
    return sorted(redactions(replica).values(), key=len, reverse=True)


def redacted(replica: Readable, value: _Document) -> _Document:
    """Return a JSON or field value with each redacted secret replaced by a placeholder."""
    secrets = secrets_of(replica)
    result: _Document = replace_secrets(value, secrets) if secrets else value
    return result


def replace_secrets(value: Any, secrets: Sequence[str]) -> Any:
    """Return *value* with each of *secrets* replaced by a placeholder in all nested strings."""
    match value:
        case str():
            for secret in secrets:
                value = value.replace(secret, REDACTED)
        case dict():
            return {
                key: item if key in _STRUCTURAL else replace_secrets(item, secrets)
                for key, item in value.items()
            }
        case list():
            return [replace_secrets(item, secrets) for item in value]
        case tuple():
            return tuple(replace_secrets(item, secrets) for item in value)
    return value
