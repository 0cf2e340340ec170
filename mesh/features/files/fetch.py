"""Fetching on demand: obtain a verified local copy of a file, from a peer if necessary."""

from __future__ import annotations

import math
from typing import Final

import trio

from capability.ops import NS_PLAIN
from mesh.core.effects import Log
from mesh.core.errors import MeshError, NotFound, Unavailable, Unknown
from mesh.core.inputs import FetchFile
from mesh.features.files.retention import is_live
from mesh.features.files.storage import FileStorage
from mesh.features.files.views import holders
from mesh.node.file_jobs import is_proven
from mesh.node.file_subjects import Unproven, file_subject
from mesh.operations.context import Context
from mesh.worknode.lookup.reading import register
from mesh.worknode.outputs.files import ERASED_BODY, FileRecord, file_record, proof_to_check
from mesh.worknode.outputs.result_logs import log_from_result
from mesh.worknode.syntax.text import id_text

#: The interval of progress reports, and the pause between two searches for a holder.
_POLL_S: Final = 0.5


async def ensure_local(context: Context, record: FileRecord, wait_s: float = 0) -> None:
    """
    Ensure that this node has a hash-verified copy of an attached file, fetching it if needed.

    A corrupted copy is removed and fetched again. An interrupted download is resumed.

    Args:
        context: Receives progress reports.
        record: The attached file.
        wait_s: How long to keep retrying while no peer with a copy is reachable.

    Raises:
        NotFound: The file was deleted or has expired, or a restricted member has only its hash.
        Unavailable: No peer with a copy is reachable; the message names those peers.
        Precondition: The disk or the file quota has no room for the file.
    """
    await _obtain(context, record, wait_s)
    # Otherwise the member could have a handler on this node read it any file, and echo that.
    if (proof := proof_to_check(context.node.replica.store, record.id)) is not None:
        storage = FileStorage.of(context.node)
        if not await storage.run(is_proven, Unproven(storage.blobs.path(record.digest), proof)):
            raise NotFound(
                f"the record of {record.name!r:.200} names content that its author has not had",
                hint="a modified node has written it; to see which: mesh history "
                + id_text(record.id),
            )


async def _obtain(context: Context, record: FileRecord, wait_s: float) -> None:
    node = context.node
    storage = FileStorage.of(context.node)
    record = _still_live(context, record)
    if storage.blobs.has(record.digest):
        if await storage.run(storage.blobs.verify, record.digest):
            return
        node.log(Log("warning", "file.corrupted", (("sha256", record.digest.hex()),)))
        (await storage.index()).changed.add(record.id)
    if (content := log_from_result(node.replica.store, record)) is not None:
        async with storage.reserve(record.size):
            await storage.run(storage.blobs.add_all, {record.digest: content})
    else:
        await _fetch(context, record, wait_s)
    # It may have been deleted meanwhile.
    (await storage.index()).changed.add(record.id)
    _still_live(context, record)


async def _fetch(context: Context, record: FileRecord, wait_s: float) -> None:
    if not context.is_running:
        raise _unreachable(context, record, "this node is not running", "run `mesh up`")
    give_up_s = trio.current_time() + wait_s
    while (error := await _download(context, record)) is not None:
        if not isinstance(error, Unavailable | Unknown):
            raise error
        record = _still_live(context, record)
        if trio.current_time() >= give_up_s:
            hint = "start one of those nodes, or try again later; `mesh peers` shows who is online"
            raise _unreachable(context, record, error.message, hint)
        await trio.sleep(_POLL_S)


async def _download(context: Context, record: FileRecord) -> MeshError | None:
    node = context.node
    storage = FileStorage.of(context.node)
    others = tuple(sorted(record.holders - {node.node_key}))

    async def report() -> None:
        while True:
            await trio.sleep(_POLL_S)
            stored = storage.blobs.partial_size(record.digest)
            await context.emit({"name": record.name, "bytes": stored, "size": record.size})

    def request(number: int) -> FetchFile:
        return FetchFile(number, file_subject(record.id), others, record.digest, record.size)

    failure = None
    async with storage.reserve(record.size), trio.open_nursery() as nursery:
        nursery.start_soon(report)
        try:
            # The state machine gives up when a download stalls.
            await node.request(request, timeout_s=math.inf)
        except MeshError as error:
            failure = error
        nursery.cancel_scope.cancel()
    return failure


def _still_live(context: Context, record: FileRecord) -> FileRecord:
    """Re-read an attached file's record. Raises NotFound if the file is deleted or expired."""
    current = file_record(context.node.replica.store, record.id)
    if current is None or not is_live(context.node, current):
        state = "has expired" if current and not current.is_deleted else "was deleted"
        if register(context.node.replica, record.id, NS_PLAIN, "body") == ERASED_BODY:
            state = "contained redacted text and was deleted by a pruning"
        raise NotFound(
            f"the file {record.name!r:.200} {state}, so its content is no longer available",
            hint="attach it again",
        )
    return current


def _unreachable(context: Context, record: FileRecord, cause: str, hint: str) -> Unavailable:
    node = context.node
    names = [
        context.views().author_name(key) for key in holders(node, record) if key != node.node_key
    ]
    where = f"it is stored on {', '.join(names)}" if names else "no other member has a copy"
    error = Unavailable(
        f"cannot fetch {record.name!r:.200}: {cause}; {where}",
        hint=hint if names else "attach it again, or restore a backup that contains it",
    )
    error.file = id_text(record.id)
    return error
