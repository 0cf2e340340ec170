"""The errors of a node that can end without a person, and that a worker therefore waits out."""

from __future__ import annotations

from mesh.core.errors import MeshError, Precondition, StorageError
from mesh.core.status_texts import NO_ROOM_FOR_FILES, RECOVERING


def is_recovering(error: MeshError) -> bool:
    """Whether a restored node waits for its peers. That refusal has no code of its own."""
    return error.code == Precondition.code and error.message.startswith(RECOVERING)


def lacks_room_for_files(error: MeshError) -> bool:
    """Whether a node's disk is too full for any file. That refusal has no code of its own."""
    return error.code == Precondition.code and error.message.startswith(NO_ROOM_FOR_FILES)


def is_transient(error: MeshError) -> bool:
    """Whether the node is down, busy, out of disk or recovering, so that a retry may succeed."""
    return error.retryable or error.code == StorageError.code or is_recovering(error)
