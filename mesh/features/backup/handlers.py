"""The operation `backup`."""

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
    """Write the home into the new file `file`, which this process has to find: its whole path."""
    target = Path(args["file"])
    if not target.is_absolute():
        raise UsageError(f"{args['file']!r:.80} is no whole path", hint="begin with /")
    secret = Path(args["passphrase_file"]) if args["passphrase_file"] else None
    node = context.node
    with suppress(MeshError):
        # What waits would be in it as well, but has to wait again where it is restored.
        await node.seal()
    make = partial(
        back_up,
        node.home,
        target,
        node.now().wall_ms,
        passphrase_file=secret,
        with_files=not args["no_files"],
    )
    made = await trio.to_thread.run_sync(make)
    return {
        "file": str(made.path),
        "bytes": made.size,
        "entries": made.entries,
        "files": made.files,
    }
