"""Reading files: obtain a verified local copy, and save it under a path."""

from __future__ import annotations

from mesh.core.errors import NotFound, Unavailable
from mesh.features.files.retention import is_live
from mesh.features.files.storage import FileStorage
from mesh.features.files.views import holders
from mesh.operations.context import Context
from mesh.worknode.files import FileRecord


async def ensure_local(context: Context, record: FileRecord, wait_s: float = 0) -> None:  # noqa: ARG001
    """Ensure that this node has a verified copy."""
    node, storage = context.node, FileStorage.of(context.node)
    if not is_live(node, record):
        state = "was deleted" if record.is_deleted else "has expired"
        raise NotFound(f"the file {record.name!r:.200} {state}", hint="attach it again")
    if not await storage.run(storage.blobs.verify, record.digest):
        names = ", ".join(map(context.views().who, holders(node, record)))
        raise Unavailable(f"{record.name!r:.200} is stored on {names}, not on this node")
