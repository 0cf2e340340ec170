"""Saving attached files under local paths. An existing file is replaced only on request."""

from __future__ import annotations

import os
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import trio

from capability.ids import WorknodeId
from mesh.core.errors import Conflict, Denied, LocalError, Precondition, UsageError
from mesh.core.file_names import safe_file_name
from mesh.features.files.fetch import ensure_local
from mesh.features.files.storage import FileStorage
from mesh.operations.context import Context
from mesh.storage.blobs import BlobStore, has_content
from mesh.worknode.lookup.names import short_id
from mesh.worknode.outputs.discarded_files import is_discarded
from mesh.worknode.outputs.files import FileRecord
from mesh.worknode.resumption.parts import address_of


def local_path(context: Context, text: str) -> Path:
    """Validate a path on the node's machine that the caller wants written."""
    if context.token is not None and "all" not in context.token.may:
        raise Denied(
            f"the token {context.token.name!r} cannot write files on the node's machine",
            hint="download a file with GET /v1/files/ID",
        )
    if not Path(text).is_absolute() or "\0" in text:
        raise UsageError(
            f"{text!r:.200} is not an absolute path", hint="give the full path, starting with /"
        )
    return Path(text)


async def save_file(
    context: Context, record: FileRecord, target: Path, *, force: bool, wait_s: float = 0
) -> Path:
    """Fetch and verify a file, and copy it to *target* or into that folder."""
    await ensure_local(context, record, wait_s)
    blobs = FileStorage.of(context.node).blobs
    return await trio.to_thread.run_sync(partial(_export, blobs, record, target, force=force))


async def save_all(
    context: Context, task: WorknodeId, records: Sequence[FileRecord], folder: Path, *, force: bool
) -> dict[WorknodeId, Path]:
    """
    Save the files of *task* in *folder*, and other tasks' files in subfolders named by id.

    If files have the same name, the newest keeps it and the others get their id as a prefix. The
    file of a discarded run never keeps its name.

    Raises:
        LocalError: At least one file was not saved. All are tried, and the first error is reported.
    """
    targets: dict[Path, FileRecord] = {}
    for record in reversed(records):
        replica = context.node.replica
        name = safe_file_name(record.name)
        owner = record.owner if record.owner == task else address_of(replica.store, record.owner)
        directory = folder if owner == task else folder / short_id(replica, owner)
        if is_discarded(replica, record):
            name = f"discarded-{short_id(replica, record.id)}-{name}"
        elif directory / name in targets:
            name = f"{short_id(replica, record.id)}-{name}"
        targets[directory / name] = record
    saved = {}
    errors = []
    for target, record in reversed(targets.items()):
        try:
            await trio.to_thread.run_sync(_make_folder, target.parent)
            saved[record.id] = await save_file(context, record, target, force=force)
        except LocalError as error:
            errors.append(error)
    if errors:
        summary = f"saved {len(saved)} of {len(targets)} files: {errors[0].message}"
        raise type(errors[0])(summary, hint=errors[0].hint)
    return saved


def _make_folder(folder: Path) -> None:
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise _not_writable(folder, error) from error


def _export(blobs: BlobStore, record: FileRecord, target: Path, *, force: bool) -> Path:
    try:
        if target.is_dir():
            target /= safe_file_name(record.name)
        if os.path.lexists(target) and not force:
            if has_content(target, record.digest):
                return target
            raise Conflict(
                f"{target} exists and has different content",
                hint="move it away, or replace it with --force",
            )
        blobs.export(record.digest, target, is_executable=record.is_executable)
    except OSError as error:
        raise _not_writable(target, error) from error
    return target


def _not_writable(path: Path, error: OSError) -> Precondition:
    return Precondition(
        f"cannot write {path}: {error.strerror}",
        hint="choose an existing folder that the node's user can write to",
    )
