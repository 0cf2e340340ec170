"""Attaching files: the bytes are stored durably first, then the record is signed."""

from __future__ import annotations

import base64
import hashlib
import mimetypes
import os
import re
import stat
import unicodedata
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

import trio

from capability.ids import CLASS_OWN, NONCE_BYTES, WorknodeId, own_key, worknode_id
from capability.limits import MEDIA_BYTES_MAX
from capability.ops import NS_COMMENT, NS_PLAIN
from capability.values import TAG_ATTACHMENT, TAG_PAIRS, Value
from crdt.classes import field, frozen
from crdt.hlc import milliseconds
from mesh.core.errors import Denied, LocalError, NotFound, Precondition, UsageError
from mesh.core.file_names import NAME_BYTES_MAX
from mesh.core.writes import AddToSet, Create, SetRegister, Write
from mesh.features.files.reach import await_copies
from mesh.features.files.retention import is_live
from mesh.features.files.storage import FileStorage, format_size
from mesh.features.files.views import FileView, file_view
from mesh.node.node import Node
from mesh.operations.args import AttachArgs, FileSendArgs, FileUploadArgs
from mesh.operations.context import Context
from mesh.storage.blobs import BLOCK_BYTES, Blob, BlobWriter
from mesh.worknode.items.resolve import resolve
from mesh.worknode.outputs import files
from mesh.worknode.outputs.discarded_files import repetition_writes
from mesh.worknode.outputs.files import (
    FILE_BYTES_MAX,
    ROLE_DEFAULT,
    FileRecord,
    file_record,
    files_of,
)
from mesh.worknode.syntax.text import id_text

#: All keys and values of a file's metadata together.
META_BYTES_MAX: Final = 8 * 1024
#: The files of a new item, whose records must fit in one entry with it.
CREATED_FILES_MAX: Final = 50
MEDIA_TYPE_DEFAULT: Final = "application/octet-stream"
#: Among more children than this, an earlier attachment is looked up by its hash.
_SIBLINGS_READ_MAX: Final = 32
_MEDIA_TYPE: Final = re.compile(r"[a-z0-9][a-z0-9.+_-]*/[a-z0-9][a-z0-9.+_-]*")
_ROLE: Final = re.compile(r"[a-z][a-z0-9_-]{0,31}")
_SUFFIXES: Final = {
    ".diff": "text/x-diff",
    ".log": "text/plain",
    ".md": "text/markdown",
    ".patch": "text/x-diff",
    ".webp": "image/webp",
}


def _with_plain_spaces(name: str) -> str:
    """The name of a screenshot from macOS has a narrow space, which does not count as printable."""
    return "".join(" " if unicodedata.category(c) == "Zs" else c for c in name)


@frozen
class NewFile:
    """The caller's description of a file to attach. Raises UsageError if a value is invalid."""

    owner: WorknodeId
    name: str = field(converter=_with_plain_spaces)
    role: str = ROLE_DEFAULT
    media_type: str | None = None
    meta: Mapping[str, str] = field(factory=dict)
    is_pinned: bool = False
    is_executable: bool = False

    def __attrs_post_init__(self) -> None:
        name = self.name
        if not name.isprintable() or "/" in name or not 0 < len(name.encode()) <= NAME_BYTES_MAX:
            raise UsageError(
                f"{name!r:.80} is not a valid file name",
                hint=f"use --name with at most {NAME_BYTES_MAX} bytes of text and no slash",
            )
        if not _ROLE.fullmatch(self.role):
            raise UsageError(
                f"{self.role!r:.80} is not a valid role for a file",
                hint="use one lowercase word, such as log",
            )
        media = self.media_type
        if media is not None and (len(media) > MEDIA_BYTES_MAX or not _MEDIA_TYPE.fullmatch(media)):
            raise UsageError(f"{media!r:.80} is not a valid media type", hint="example: image/png")
        if not all(isinstance(value, str) for value in self.meta.values()):
            raise UsageError(
                "a value in the file's metadata is not a string",
                hint="pass text, such as --meta commit=4f2a9c",
            )
        if (
            len("".join([*self.meta, *self.meta.values()]).encode(errors="replace"))
            > META_BYTES_MAX
        ):
            raise UsageError(
                f"the file's metadata is longer than {META_BYTES_MAX} bytes",
                hint="pass fewer or shorter --meta values",
            )


async def attach(context: Context, args: AttachArgs) -> list[FileView]:
    """Attach local files to a task or other item, checking all paths before storing any."""
    owner = resolve(context.node.replica, args["node"])
    paths = [Path(p) for p in args["files"]]
    if not paths or (args["name"] and len(paths) > 1):
        raise UsageError(
            f"wrong number of files to attach: {len(paths)}",
            hint="name at least one file; with --name, exactly one",
        )
    details = args["role"], args["media_type"], dict(args["meta"]), args["pin"]
    statuses = [await trio.to_thread.run_sync(_status_of, path) for path in paths]
    new_files = [
        NewFile(owner, args["name"] or path.name, *details, bool(status.st_mode & stat.S_IXUSR))
        for path, status in zip(paths, statuses, strict=True)
    ]
    records = []
    for path, status, new in zip(paths, statuses, new_files, strict=True):
        records.append(await attach_path(context, new, path, status.st_size))
    return [file_view(context, record) for record in records]


async def create_with_files(
    context: Context, owner: WorknodeId, writes: Sequence[Write], paths: Sequence[str]
) -> None:
    """Submit the *writes* that create *owner* in one entry with its files, or nothing at all."""
    if context.token is not None and "all" not in context.token.may:
        raise Denied(
            f"the token {context.token.name!r} cannot read files on the node's machine",
            hint="upload a file with POST /v1/files",
        )
    unique = list(dict.fromkeys(map(Path, paths)))
    if len(unique) > CREATED_FILES_MAX:
        raise UsageError(
            f"{len(unique)} files are more than the limit of {CREATED_FILES_MAX}",
            hint="pack them first, e.g. with tar",
        )
    storage = FileStorage.of(context.node)
    batch = list(writes)
    writers = []
    async with AsyncExitStack() as opened:
        for path in unique:
            status = await trio.to_thread.run_sync(_status_of, path)
            new = NewFile(owner, path.name, is_executable=bool(status.st_mode & stat.S_IXUSR))
            size = status.st_size
            writers.append(await opened.enter_async_context(open_writer(storage, new.name, size)))
            await _copy(context, new, path, size, writers[-1])
            batch += record_writes(context.node, new, writers[-1].blob)[1]
        # If the entry is refused, housekeeping removes the blobs, which then have no record.
        async with storage.lock:
            for writer in writers:
                await storage.run(writer.commit)
            await context.submit(batch)
    await await_copies(context, owner)


async def upload(context: Context, args: FileUploadArgs | FileSendArgs) -> FileView:
    """Attach a small file to a task or other item; its content is a base64 argument."""
    try:
        content = base64.b64decode(args["content"], validate=True)
    except ValueError:
        raise UsageError(
            "content is not valid base64",
            hint="encode the content as base64, or upload it with POST /v1/files",
        ) from None
    storage = FileStorage.of(context.node)
    new = _uploaded(context, args)
    blob = Blob(hashlib.sha256(content), len(content))
    async with storage.reserve(len(content)):
        commit = partial(storage.blobs.add_all, {blob.digest: content})
        return file_view(context, await _publish(context, new, blob, commit))


def _uploaded(context: Context, args: FileUploadArgs) -> NewFile:
    details = args["role"], args["media_type"], dict(args["meta"]), args["pin"]
    return NewFile(resolve(context.node.replica, args["node"]), args["name"], *details)


async def upload_stream(
    chunks: AsyncIterable[bytes], size: int, context: Context, args: FileUploadArgs
) -> FileView:
    """Attach a stream of *size* bytes as a file. A stream that ends early attaches nothing."""
    storage = FileStorage.of(context.node)
    new = _uploaded(context, args)
    async with open_writer(storage, new.name, size) as writer:
        async for chunk in chunks:
            await storage.run(writer.write, chunk)
        if writer.size != size:
            raise UsageError(
                f"the upload ended after {writer.size} of {size} bytes", hint="send it again"
            )
        record = await _publish(context, new, writer.blob, writer.commit)
    return file_view(context, record)


async def attach_path(context: Context, new: NewFile, path: Path, size: int) -> FileRecord:
    """Copy the first *size* bytes of a local file into the blob store and attach them."""
    storage = FileStorage.of(context.node)
    async with open_writer(storage, new.name, size) as writer:
        await _copy(context, new, path, size, writer)
        return await _publish(context, new, writer.blob, writer.commit)


async def _copy(context: Context, new: NewFile, path: Path, size: int, writer: BlobWriter) -> None:
    with await trio.to_thread.run_sync(_open, path) as source:
        while await FileStorage.of(context.node).run(_copy_some, source, writer, size):
            await context.emit({"name": new.name, "bytes": writer.size, "size": size})


@asynccontextmanager
async def open_writer(storage: FileStorage, name: str, size: int) -> AsyncIterator[BlobWriter]:
    """Open a writer for a blob of *size* bytes, enforcing the file size limit and disk quota."""
    _check_size(name, size)
    async with storage.reserve(size):
        with closing(await storage.run(BlobWriter, storage.blobs)) as writer:
            yield writer


async def _publish(
    context: Context, new: NewFile, blob: Blob, commit: Callable[[], None]
) -> FileRecord:
    """
    Store a blob by calling *commit*, and write the record that attaches it to an item.

    If the same file is already attached to that item, the existing record is returned.
    """
    node = context.node
    storage = FileStorage.of(context.node)
    digest = blob.digest
    async with storage.lock:
        existing = await _find_same(node, new, digest)
        was_stored = storage.blobs.has(digest)
        await storage.run(commit)
        if existing is None:
            file_id, writes = record_writes(node, new, blob, _backdate_ms(context, new))
        else:
            file_id = existing.id
            writes = repetition_writes(node.replica.store, existing, node.node_key)
            if new.is_pinned and not existing.is_pinned:
                writes.append(SetRegister(file_id, NS_PLAIN, files.PINNED, True))
            if node.node_key not in existing.holders:
                writes.append(AddToSet(file_id, NS_COMMENT, files.COPIES, node.node_key))
        try:
            if writes:
                await context.submit(writes)
        except LocalError:
            if not was_stored:
                await storage.run(storage.blobs.remove, digest)
            raise
    record = file_record(node.replica.store, file_id)
    assert record is not None
    return record


async def _find_same(node: Node, new: NewFile, digest: bytes) -> FileRecord | None:
    store = node.replica.store
    records: Iterable[FileRecord]
    if len(store.tree.family(new.owner)) <= _SIBLINGS_READ_MAX:
        records = files_of(store, new.owner)
    else:
        records = (await FileStorage.of(node).index()).with_digest(digest)
    wanted = (new.owner, digest, new.name, new.role, new.meta)
    for record in records:
        is_same = (record.owner, record.digest, record.name, record.role, record.meta) == wanted
        if is_same and record.is_executable == new.is_executable and is_live(node, record):
            return record
    return None


def _backdate_ms(context: Context, new: NewFile) -> int | None:
    """
    Return the time of the claim for a patch that shares an entry with its delivery.

    A patch is shown only if it is older than the delivery.
    """
    if (context.outer_operation, new.role) != ("worker_finish", "patch"):
        return None
    claim = context.node.replica.store.task_state(new.owner).holder
    return None if claim is None else milliseconds(claim.hlc)


def record_writes(
    node: Node, new: NewFile, blob: Blob, at_ms: int | None = None
) -> tuple[WorknodeId, list[Write]]:
    """Return the id and the writes of a new record of a blob that this node stores."""
    nonce = os.urandom(NONCE_BYTES)
    file_id = worknode_id(new.owner, CLASS_OWN, own_key(node.node_key, nonce))
    fields = _fields(new, blob.digest, blob.size)
    if node.node_key not in node.replica.store.scopes.full_readers:
        fields[files.PROOF] = blob.proof
    return file_id, [
        Create(new.owner, files.KIND, nonce=nonce),
        *(SetRegister(file_id, NS_PLAIN, *item, at_ms) for item in fields.items()),
        AddToSet(file_id, NS_COMMENT, files.COPIES, node.node_key),
    ]


def _fields(new: NewFile, digest: bytes, size: int) -> dict[str, Value]:
    media_type = new.media_type or _guess_media_type(new.name)
    fields: dict[str, Value] = {
        "title": new.name,
        files.CONTENT: (TAG_ATTACHMENT, digest, size, media_type),
    }
    if new.role not in files.INTERNAL_ROLES:
        # Agents read this in `mesh artifacts`, also on nodes without file support.
        command = f"mesh artifacts {id_text(new.owner)} --save DIR"
        fields["body"] = f"{new.name} ({format_size(size)}); save it with: {command}"
    if new.is_pinned:
        fields[files.PINNED] = True
    if new.role != ROLE_DEFAULT:
        fields[files.ROLE] = new.role
    if new.is_executable:
        fields[files.EXECUTABLE] = True
    if new.meta:
        pairs = sorted(new.meta.items(), key=lambda pair: pair[0].encode())
        fields[files.META] = (TAG_PAIRS, *pairs)
    return fields


def _guess_media_type(name: str) -> str:
    suffix = Path(name).suffix.lower()
    return _SUFFIXES.get(suffix) or mimetypes.types_map.get(suffix, MEDIA_TYPE_DEFAULT)


def _check_size(name: str, size: int) -> None:
    if size > FILE_BYTES_MAX:
        raise UsageError(
            f"the file {name!r:.200} has {size} bytes, "
            f"and the limit is {format_size(FILE_BYTES_MAX)}",
            hint="compress or split it",
        )


def _status_of(path: Path) -> os.stat_result:
    with _open(path) as file:
        status = os.fstat(file.fileno())
    _check_size(path.name, status.st_size)
    return status


def _open(path: Path) -> BinaryIO:
    """Open a regular file. Never blocks on a pipe or a device."""
    if not path.is_absolute() or "\0" in str(path):
        raise UsageError(
            f"{str(path)!r:.200} is not an absolute path",
            hint="give the full path, starting with /",
        )
    try:
        if stat.S_ISREG(path.stat().st_mode):
            return path.open("rb")
    except FileNotFoundError:
        raise NotFound(f"{path} does not exist", hint="check the path") from None
    except OSError as error:
        raise Precondition(
            f"cannot read {path}: {error.strerror}",
            hint="let the user that runs the node read the file",
        ) from error
    raise UsageError(f"{path} is not a regular file", hint="pack a folder first, e.g. with tar")


def _copy_some(source: BinaryIO, writer: BlobWriter, size: int) -> bool:
    """Copy a few megabytes from *source* to *writer*, and return whether more may remain."""
    for _ in range(16):
        data = source.read(min(BLOCK_BYTES, size - writer.size))
        if not data:
            return False
        writer.write(data)
    return True
