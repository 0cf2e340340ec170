"""The `backup` operation, which writes a node's data to an archive file."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TypedDict

import trio

from mesh.core.errors import MeshError, UsageError
from mesh.node.backup import back_up
from mesh.operations.args import BackupArgs
from mesh.operations.context import Context


class BackupResult(TypedDict):
    """The path and size of a new backup."""

    file: str
    bytes: int
    entries: int
    files: int


async def backup(context: Context, args: BackupArgs) -> BackupResult:
    """Back up the node's home to a new archive, at an absolute path on its machine."""
    target = Path(args["file"])
    if not target.is_absolute():
        raise UsageError(
            f"the backup path must be absolute: {args['file']!r:.80}", hint="start it with /"
        )
    secret = Path(args["passphrase_file"]) if args["passphrase_file"] else None
    node = context.node
    with suppress(MeshError):
        # Append pending writes to the log first; otherwise they would be pending after a restore.
        await node.seal()
    run_backup = partial(
        back_up,
        node.home,
        target,
        node.now().wall_ms,
        passphrase_file=secret,
        with_files=not args["no_files"],
    )
    archive = await trio.to_thread.run_sync(run_backup)
    return {
        "file": str(archive.path),
        "bytes": archive.size,
        "entries": archive.entries,
        "files": archive.files,
    }
