"""
Redactions: secrets that are in the log, and that every view replaces with a placeholder.

A redaction points into the signed entry that contains the secret: its id, an offset and a length.
It therefore adds no second copy and no hash that guesses could be tested against.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final, Protocol

from capability.ops import NS_CONFIG
from crdt.cells import SET, CellKey, DotCell

if TYPE_CHECKING:
    from mesh.worknode.state.store import Store


#: The root's set of pointers.
REDACTIONS: Final[CellKey] = (NS_CONFIG, "_redactions", SET)
REDACTED: Final = "(redacted)"
#: Shorter texts occur by chance, and hiding them would garble unrelated items.
SECRET_CHARS_MIN: Final = 8
#: Every string of every response is searched for each secret.
REDACTIONS_MAX: Final = 100
#: The shortest text that may have been cut off without an ellipsis. Derived titles are cut at 80
#: characters or more.
CUT_CHARS_MIN: Final = 80
POINTER: Final = struct.Struct(">32sII")
#: Keys whose values programs depend on, and which cannot hold a pasted secret.
_STRUCTURAL: Final = frozenset({"id", "short", "parent", "entry", "kind", "status", "stage", "at"})


class Redactable(Protocol):
    """A state with redactions, and the entries that they point into."""

    @property
    def store(self) -> Store: ...

    def text_at(self, pointer: bytes, /) -> bytes | None: ...


def _pointers(store: Store) -> list[bytes]:
    cell = store.cell(store.root, REDACTIONS)
    if not isinstance(cell, DotCell):
        return []
    values = (value for _, value in cell.dots.values())
    return [value for value in values if isinstance(value, bytes) and len(value) == POINTER.size]


def redacted_entries(store: Store) -> list[bytes]:
    """Return the ids of the entries from which the redacted secrets are read."""
    return [POINTER.unpack(pointer)[0] for pointer in _pointers(store)]


def redactions(replica: Redactable) -> dict[bytes, str]:
    """
    Return the secrets to hide from output, keyed by their encoded location in the log.

    A secret is left out if the entry that contains it has not arrived yet, or if it is erased.
    """
    store = replica.store
    if not (pointers := _pointers(store)):
        return {}
    for pointer in pointers:
        if pointer not in store.secrets and (data := replica.text_at(pointer)) is not None:
            store.secrets[pointer] = _legible(data)
    secrets = ((pointer, store.secrets.get(pointer, "")) for pointer in pointers)
    return {pointer: secret for pointer, secret in secrets if len(secret) >= SECRET_CHARS_MIN}


def redacted_texts(store: Store, text_at: Callable[[bytes], bytes | None]) -> set[str]:
    """Return the texts at which the redactions of *store* point in any log, without caching."""
    texts = (_legible(text_at(it) or b"") for it in _pointers(store))
    return {text for text in texts if len(text) >= SECRET_CHARS_MIN}


def _legible(data: bytes) -> str:
    """Return a secret as text; empty if a pruning has left mostly asterisks or padding."""
    legible = len(data.translate(None, b"*\0"))
    is_erased = legible < SECRET_CHARS_MIN and 2 * legible < len(data)
    return "" if is_erased else data.decode(errors="replace")


def secrets_of(replica: Redactable) -> list[str]:
    """
    Return the texts to hide from output, longest first, since one may contain another.

    They include each secret as it appears in a title or path that was derived from it and stored.
    """
    if replica.store.cell(replica.store.root, REDACTIONS) is None:
        return []
    return with_derived_forms(redactions(replica).values())


def with_derived_forms(secrets: Iterable[str]) -> list[str]:
    forms = []
    for secret in secrets:
        line = " ".join(secret.split())
        forms += [secret, line, line.replace("/", "-")]
    unique = (form for form in dict.fromkeys(forms) if len(form) >= SECRET_CHARS_MIN)
    return sorted(unique, key=len, reverse=True)


def redacted[Document](replica: Redactable, value: Document) -> Document:
    """Return a JSON or field value with each redacted secret replaced by a placeholder."""
    secrets = secrets_of(replica)
    result: Document = replace_secrets(value, secrets) if secrets else value
    return result


def replace_secrets(value: Any, secrets: Sequence[str]) -> Any:
    """Return *value* with each of *secrets* replaced by a placeholder in all nested strings."""
    match value:
        case str():
            is_long = len(value) >= CUT_CHARS_MIN
            for secret in secrets:
                if secret[:SECRET_CHARS_MIN] in value:
                    value = _hide_cut(value.replace(secret, REDACTED), secret, is_long=is_long)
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


def _hide_cut(text: str, secret: str, *, is_long: bool) -> str:
    """
    Replace the start of *secret* where *text* was shortened: before an ellipsis, or at its end.

    Elsewhere the start is left alone, since it may be ordinary words or a prefix that keys share.
    """
    head = secret[:SECRET_CHARS_MIN]
    at = -1
    while (at := text.find(head, at + 1)) >= 0:
        end = at + len(head)
        while end - at < len(secret) and text.startswith(secret[end - at], end):
            end += 1
        if text.startswith("…", end) or (is_long and end == len(text)):
            text = text[:at] + REDACTED + text[end:]
            at += len(REDACTED) - 1
    return text
