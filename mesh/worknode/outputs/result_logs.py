"""
Attempt logs that repeat a result.

If a command writes only to standard output, its log is the text of its result, which every member
has. A member's copy of such a log is that result, so it is neither fetched nor stored again.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from itertools import count
from typing import Final

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.worknode.lookup.reading import FieldReader
from mesh.worknode.outputs.files import ROLE_LOG, FileRecord
from mesh.worknode.state.store import Store

#: A shorter log takes one block of the disk, which is not worth a search.
LOG_BYTES_MIN: Final = 4_096


def log_from_result(store: Store, record: FileRecord) -> bytes | None:
    """Return the content of a log if a result of its task has the same hash; otherwise None."""
    if record.role != ROLE_LOG or record.size < LOG_BYTES_MIN:
        return None
    for child in store.siblings(record.owner):
        creation = store.creation(child)
        if creation is not None and creation[1].kind == "result":
            text = "".join(_parts(store, child)).encode(errors="replace")
            if len(text) == record.size and hashlib.sha256(text).digest() == record.digest:
                return text
    return None


def _parts(store: Store, document: WorknodeId) -> Iterator[str]:
    reader = FieldReader(store.worknodes[document].cells, ())
    for number in count(1):
        part = reader.stored(NS_PLAIN, "body" if number == 1 else f"body_{number}")
        if not isinstance(part, str):
            return
        yield part
