"""
Subjects of file transfer: how a peer names what it wants to read, and what this node serves.

A subject is one byte for its kind and then a key. It never contains a path, and an unknown kind is
answered like a missing file.
"""

from __future__ import annotations

import struct
from enum import IntEnum
from pathlib import Path
from typing import Final

from capability.ids import NodeKey, WorknodeId
from mesh.replica.replica import Replica
from mesh.storage import attempt_logs
from mesh.storage.blobs import BlobStore
from mesh.worknode.files import file_record
from mesh.worknode.text import id_text

_FILE: Final = b"\x00"
_LOG: Final = b"\x01"
_LOG_STATE: Final = b"\x02"
#: The key of an attempt's output log: the task, the node that ran it, and the attempt number.
_RUN: Final = struct.Struct(">16s32sQ")
#: The content of a log's state: a `LogState`, and the log's size.
_STATE: Final = struct.Struct(">BQ")


class LogState(IntEnum):
    """The state of an attempt's output log, as reported by the node that ran the attempt."""

    MISSING = 0
    GROWING = 1
    FINISHED = 2


def file_subject(file_id: WorknodeId) -> bytes:
    """Name a file by its record, so that only what a valid log entry refers to is served."""
    return _FILE + file_id


def log_subject(task: WorknodeId, node: NodeKey, attempt: int) -> bytes:
    """Name the output of an attempt on the node that ran it."""
    return _LOG + _RUN.pack(task, node, attempt)


def log_state_subject(task: WorknodeId, node: NodeKey, attempt: int) -> bytes:
    """Name the state of an attempt's output log. The node answers even if it has none."""
    return _LOG_STATE + _RUN.pack(task, node, attempt)


def parse_log_state(data: bytes) -> tuple[LogState, int]:
    """Return a log's state and size. Anything malformed reads as a missing log."""
    try:
        state, size = _STATE.unpack(data)
        return (LogState(state), size) if size < 1 << 62 else (LogState.MISSING, 0)
    except (struct.error, ValueError):
        return LogState.MISSING, 0


def content_of(home: Path, replica: Replica, subject: bytes) -> Path | bytes | None:
    """Return the file or the bytes that *subject* names, or None if this node does not serve it."""
    kind, key = subject[:1], subject[1:]
    if kind == _FILE:
        record = file_record(replica.store, WorknodeId(key))
        if record is not None and not record.is_deleted:
            return BlobStore.of(home).path(record.digest)
    elif kind in {_LOG, _LOG_STATE} and len(key) == _RUN.size:
        task, node, attempt = _RUN.unpack(key)
        if node == replica.author:
            path = attempt_logs.log_path(home, id_text(task), attempt)
            return path if kind == _LOG else _state_of(path)
    return None


def _state_of(path: Path) -> bytes:
    state = LogState.GROWING if attempt_logs.is_being_written(path) else LogState.FINISHED
    try:
        return _STATE.pack(state, path.stat().st_size)
    except OSError:
        return _STATE.pack(LogState.MISSING, 0)
