"""
Subjects of file transfer: how a peer names what it wants to read, and what this node serves.

A subject is one byte for its kind and then a key. It never contains a path, and an unknown kind is
answered like a missing file.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from capability.ids import WorknodeId
from mesh.replica.replica import Replica
from mesh.storage.blobs import BlobStore
from mesh.worknode.files import file_record

_FILE: Final = b"\x00"


def file_subject(file_id: WorknodeId) -> bytes:
    """Name a file by its record, so that only what a valid log entry refers to is served."""
    return _FILE + file_id


def path_of(home: Path, replica: Replica, subject: bytes) -> Path | None:
    """Return the local file that *subject* names, or None if it may not be served."""
    kind, key = subject[:1], subject[1:]
    if kind == _FILE:
        record = file_record(replica.store, WorknodeId(key))
        if record is not None and not record.is_deleted:
            return BlobStore.of(home).path(record.digest)
    return None
