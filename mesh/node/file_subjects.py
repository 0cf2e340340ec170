"""
Subjects of file transfer: how a peer names what it wants to read, and what this node serves.

A subject is one byte for its kind and then a key. It never contains a path, and an unknown kind is
answered like a missing file. The kinds 4 and 5 are those of `output_server`.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable
from enum import IntEnum
from pathlib import Path
from typing import Final, NamedTuple

from capability.ids import WORKNODE_BYTES, NodeKey, WorknodeId
from mesh.replica.replica import Replica
from mesh.storage import attempt_logs
from mesh.storage.blobs import BlobStore
from mesh.transfer.packs import PREFIX_BYTES
from mesh.worknode.lookup.names import index_of
from mesh.worknode.outputs.files import file_record, proof_to_check
from mesh.worknode.outputs.result_logs import log_from_result
from mesh.worknode.syntax.text import id_text

_FILE: Final = b"\x00"
_LOG: Final = b"\x01"
_LOG_STATE: Final = b"\x02"
_PACK: Final = b"\x03"
#: The key of an attempt's output log: the task, the node that ran it, and the attempt number.
_RUN: Final = struct.Struct(">16s32sQ")
#: The content of a log's state: a `LogState`, and the log's size.
_STATE: Final = struct.Struct(">BQ")


class Unproven(NamedTuple):
    """
    A blob that is served only if it matches *proof*.

    Otherwise a restricted member could read any file whose hash it knows, through its own record.
    """

    path: Path
    proof: bytes


type Source = Path | bytes | Unproven | None
#: A file or its bytes, the files of a pack, or nothing.
type Content = Source | list[Source]
#: Whether the requester may read an item. None stands for one that may read everything.
type MayRead = Callable[[WorknodeId], bool] | None


class LogState(IntEnum):
    """Whether the captured output of a task's run is missing, still growing or complete."""

    MISSING = 0
    GROWING = 1
    FINISHED = 2


def file_subject(file_id: WorknodeId) -> bytes:
    """
    Return the identifier with which to request an attached file's content from a peer.

    It contains the id of the file's metadata record, not a path or hash, so peers serve only files
    that were validly attached.
    """
    return _FILE + file_id


def pack_subject(file_ids: Iterable[WorknodeId]) -> bytes:
    """Return the identifier with which to request the pack of these attached files."""
    return _PACK + b"".join(file_id[:PREFIX_BYTES] for file_id in file_ids)


def log_subject(task: WorknodeId, node: NodeKey, attempt: int) -> bytes:
    """Return the identifier with which to request a task run's output from the node that ran it."""
    return _LOG + _RUN.pack(task, node, attempt)


def log_state_subject(task: WorknodeId, node: NodeKey, attempt: int) -> bytes:
    """
    Return the identifier with which to ask a peer for the state and size of a task run's output.

    The node that ran the task responds even if it has no such output.
    """
    return _LOG_STATE + _RUN.pack(task, node, attempt)


def parse_log_state(data: bytes) -> tuple[LogState, int]:
    """
    Decode a peer's report of the state and size of a task run's output.

    A malformed report is treated as saying that the output is missing.
    """
    try:
        state, size = _STATE.unpack(data)
        return (LogState(state), size) if size < 1 << 62 else (LogState.MISSING, 0)
    except struct.error, ValueError:
        return LogState.MISSING, 0


def content_of(home: Path, replica: Replica, subject: bytes, may_read: MayRead = None) -> Content:
    """
    Resolve the identifier (*subject*) in a peer's file transfer request to the data to send.

    Return the path of an attached file or of a task run's output, the encoded state of such an
    output, the paths of a pack's files, or None if this node does not serve it. What the
    requester may not read counts as missing.
    """
    kind = subject[:1]
    key = subject[1:]
    if kind == _FILE:
        return _blob_of(home, replica, WorknodeId(key), may_read)
    if kind == _PACK and len(key) % PREFIX_BYTES == 0:
        index = index_of(replica.store)
        rest = b"\xff" * (WORKNODE_BYTES - PREFIX_BYTES)
        prefixes = (key[at : at + PREFIX_BYTES] for at in range(0, len(key), PREFIX_BYTES))
        matches = (index.between(prefix, prefix + rest) for prefix in prefixes)
        return [_blob_of(home, replica, ids[0], may_read) if ids else None for ids in matches]
    if kind in {_LOG, _LOG_STATE} and len(key) == _RUN.size:
        task, node, attempt = _RUN.unpack(key)
        if node == replica.author and (may_read is None or may_read(task)):
            path = attempt_logs.log_path(home, id_text(task), attempt)
            return path if kind == _LOG else _state_of(path)
    return None


def _blob_of(home: Path, replica: Replica, file_id: WorknodeId, may_read: MayRead) -> Source:
    record = file_record(replica.store, file_id)
    if record is None or record.is_deleted or (may_read and not may_read(file_id)):
        return None
    path = BlobStore.of(home).path(record.digest)
    if not path.exists():
        return log_from_result(replica.store, record)
    if may_read is None or may_read(replica.store.root):
        return path
    proof = proof_to_check(replica.store, file_id)
    return path if proof is None else Unproven(path, proof)


def _state_of(path: Path) -> bytes:
    state = LogState.GROWING if attempt_logs.is_being_written(path) else LogState.FINISHED
    try:
        return _STATE.pack(state, path.stat().st_size)
    except OSError:
        return _STATE.pack(LogState.MISSING, 0)
