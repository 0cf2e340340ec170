"""
Where a redaction finds its secret: in a plain body, or in one operation of an encrypted one.

An offset of the second kind means the same to every reader, and after a pruning has changed other
operations.

Source: docs/development/formats/log.md §Text versions and redactions.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.boxes import is_encrypted
from capability.data_body import encode_payload
from capability.entry import Entry
from capability.ids import WorknodeId
from mesh.core.errors import NotHereYet
from mesh.replica.state.entry_store import EntryStore
from mesh.worknode.syntax.redaction import POINTER

#: Marks an offset that has the index of an operation, and a position in its encoded fields.
_IN_OPERATION: Final = 1 << 31
_POSITION_BITS: Final = 18


def texts_of(
    entry_store: EntryStore, entry: Entry, item: WorknodeId | None = None
) -> Iterator[tuple[int, bytes]]:
    """Yield each readable part of an entry with its offset, the operations on *item* first."""
    if not is_encrypted(entry):
        yield 0, entry.body
    elif (opened := entry_store.keychain.open(entry)) is not None:
        listed = [(index, op) for index, op in enumerate(opened.ops) if op is not None]
        for index, op in sorted(listed, key=lambda it: it[1].node != item):
            yield _IN_OPERATION | index << _POSITION_BITS, encode_payload(op.payload)


def pointer_to(
    entry_store: EntryStore, entry: Entry, text: str, item: WorknodeId | None = None
) -> bytes | None:
    """Return the pointer to *text* in an entry; None if it is not there."""
    data = text.encode()
    for offset, part in texts_of(entry_store, entry, item):
        if (at := part.find(data)) >= 0:
            return POINTER.pack(entry.id, offset + at, len(data))
    return None


def text_at(entry_store: EntryStore, pointer: bytes) -> bytes | None:
    """Return the bytes at *pointer*; None if they, or their epoch's key, have not arrived."""
    entry_id, offset, length = POINTER.unpack(pointer)
    if (n := entry_store.table.number.get(entry_id)) is None:
        return None
    if any(n in it for it in entry_store.locked.values()):
        return None
    try:
        entry = entry_store.read(n)
    except NotHereYet:
        return None
    if offset & _IN_OPERATION:
        at = offset % (1 << _POSITION_BITS)
        part = dict(texts_of(entry_store, entry)).get(offset - at)
    else:
        at = offset
        part = entry_store.plain_body(entry) if is_encrypted(entry) else entry.body
    return (part or b"")[at : at + length]
