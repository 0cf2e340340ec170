"""Operations on attached files: list, save, pin, delete and set the retention period."""

from __future__ import annotations

import base64
from typing import Final, TypedDict

from capability.ops import NS_PLAIN
from capability.values import Value
from mesh.core.errors import Precondition, UsageError
from mesh.core.writes import SetRegister
from mesh.features.files.fetch import ensure_local
from mesh.features.files.retention import (
    FAILED_FACTOR,
    KEEP,
    KEEP_S_DEFAULT,
    KEEP_S_MIN,
    chosen_keep_s,
    is_live,
)
from mesh.features.files.save import local_path, save_file
from mesh.features.files.storage import FileStorage
from mesh.features.files.views import FileView, file_view, find_files
from mesh.operations.args import (
    FileDeleteArgs,
    FileGetArgs,
    FileKeepArgs,
    FileListArgs,
    FilePinArgs,
    FileReadArgs,
    FileShowArgs,
    FileUnpinArgs,
)
from mesh.operations.context import Context
from mesh.operations.periods import refuse_months
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lookup.names import path_of
from mesh.worknode.outputs.files import DELETED, PINNED, files_of
from mesh.worknode.syntax.text import id_text, parse_duration

_PART_BYTES: Final = 1024 * 1024


class FilePart(FileView):
    """A file, and a part of its content in base64."""

    content: str


class SavedFile(FileView):
    """A file, and the local path that it was saved to."""

    path: str


class Retention(TypedDict):
    """How long the files in a subtree are kept after their task has ended."""

    id: str
    path: str
    keep_s: int
    keep_failed_s: int
    #: Whether a person has set the period. Otherwise it applies only to the mesh's own files.
    is_set: bool


async def list_(context: Context, args: FileListArgs) -> list[FileView]:
    replica = context.node.replica
    records = files_of(replica.store, resolve(replica, args["node"]))
    return [file_view(context, record) for record in records if args["role"] in {None, record.role}]


async def show(context: Context, args: FileShowArgs) -> FileView:
    record = (await find_files(context, args["file"]))[0]
    if args["fetch"]:
        await ensure_local(context, record)
    return file_view(context, record)


async def read(context: Context, args: FileReadArgs) -> FilePart:
    record = (await find_files(context, args["file"]))[0]
    storage = FileStorage.of(context.node)
    # This hashes the whole file, so later parts go without.
    if not (args["offset"] and is_live(context.node, record) and storage.blobs.has(record.digest)):
        await ensure_local(context, record)

    def part() -> str:
        with storage.blobs.path(record.digest).open("rb") as file:
            file.seek(args["offset"])
            return base64.b64encode(file.read(_PART_BYTES)).decode()

    return {**file_view(context, record), "content": await storage.run(part)}


async def get(context: Context, args: FileGetArgs) -> SavedFile:
    target = local_path(context, args["to"])
    record = (await find_files(context, args["file"]))[0]
    path = await save_file(context, record, target, force=args["force"], wait_s=args["wait"])
    return {**file_view(context, record), "path": str(path)}


async def pin(context: Context, args: FilePinArgs) -> list[FileView]:
    records = await find_files(context, args["file"])
    if not is_live(context.node, records[0]):
        raise Precondition(
            f"cannot pin {records[0].name!r:.200}: it has expired or was deleted",
            hint="attach it again with --pin",
        )
    return await _update(context, args["file"], {PINNED: True})


async def unpin(context: Context, args: FileUnpinArgs) -> list[FileView]:
    return await _update(context, args["file"], {PINNED: None})


async def delete(context: Context, args: FileDeleteArgs) -> list[FileView]:
    node = context.node
    storage = FileStorage.of(context.node)
    async with storage.lock:
        fields: dict[str, Value] = {DELETED: True, "body": "This file was deleted."}
        deleted = await _update(context, args["file"], fields)
        digest = bytes.fromhex(deleted[0]["sha256"])
        if any(is_live(node, record) for record in (await storage.index()).with_digest(digest)):
            context.warn(
                "the same content is attached elsewhere and stays stored; "
                f"to delete it everywhere, run `mesh file delete {digest.hex()}`"
            )
        else:
            await storage.run(storage.blobs.remove, digest)
    return deleted


async def _update(context: Context, reference: str, fields: dict[str, Value]) -> list[FileView]:
    records = await find_files(context, reference)
    await context.submit(
        [SetRegister(record.id, NS_PLAIN, *field) for record in records for field in fields.items()]
    )
    return [file_view(context, record) for record in await find_files(context, reference)]


async def keep(context: Context, args: FileKeepArgs) -> Retention:
    node = context.node
    subtree = resolve(node.replica, args["node"])
    if args["period"] is not None:
        seconds = None if args["period"] == "inherit" else parse_duration(args["period"])
        refuse_months(args["period"])
        if seconds is not None and seconds < KEEP_S_MIN:
            raise UsageError(
                f"{args['period']!r:.80} is shorter than the minimum of 1d",
                hint="to remove a file at once, use `mesh file delete`",
            )
        await context.submit([SetRegister(subtree, NS_PLAIN, KEEP, seconds)])
    chosen_s = chosen_keep_s(node, subtree)
    period_s = chosen_s or KEEP_S_DEFAULT
    return {
        "id": id_text(subtree),
        "path": path_of(node.replica, subtree),
        "keep_s": period_s,
        "keep_failed_s": period_s * FAILED_FACTOR,
        "is_set": chosen_s is not None,
    }
