"""Calls that move files. The node opens their paths, except those of a confined command."""

from __future__ import annotations

import base64
import filecmp
import os
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from cli.output.processes import size
from mesh.api.socket.download import download
from mesh.core.errors import Conflict, NotFound, Precondition, UsageError
from mesh.core.file_names import safe_file_name
from mesh.operations.specs.files import SENT_BYTES_MAX

if TYPE_CHECKING:
    from cli.app import App
    from mesh.features.files.handlers import SavedFile
    from mesh.features.files.views import FileView

#: The node gives up when a transfer stalls, so the command needs no tight limit of its own.
TRANSFER_S_MAX: Final = 2 * 86_400.0


def absolute(path: str) -> str:
    # The node does not run in the caller's folder.
    return str(Path(path).absolute())


def transfer(app: App, name: str, args: dict[str, Any], *, is_write: bool = False) -> Any:
    def show(report: dict[str, Any]) -> None:
        done = f"{size(report['bytes'])} of {size(report['size'])}"
        app.progress(f"{safe_file_name(report['name'])}: {done}")

    return app.call(name, args, is_write=is_write, timeout_s=TRANSFER_S_MAX, on_item=show)


def send(app: App, args: dict[str, Any]) -> list[Any]:
    """Do the work of `attach` by sending the files' bytes, after reading all of them."""
    paths = list(map(Path, args.pop("files")))
    if "name" in args and len(paths) > 1:
        raise UsageError(f"--name is given for {len(paths)} files", hint="name exactly one file")
    uploads = [{"name": path.name, "content": _encoded(path), **args} for path in paths]
    return [transfer(app, "file_send", upload, is_write=True) for upload in uploads]


def _encoded(path: Path) -> str:
    try:
        if not path.exists():
            raise NotFound(f"{path} does not exist", hint="check the path")
        if not path.is_file():
            raise UsageError(f"{path} is not a regular file", hint="pack a folder first")
        if (count := path.stat().st_size) > SENT_BYTES_MAX:
            raise UsageError(
                f"{path} has {count} bytes, and a confined command can attach {SENT_BYTES_MAX}",
                hint="compress or split it",
            )
        return base64.b64encode(path.read_bytes()).decode()
    except OSError as error:
        raise Precondition(f"cannot read {path}: {error.strerror}", hint="check its mode") from None


def receive(app: App, args: dict[str, Any]) -> SavedFile:
    """Do the work of `file_get` by asking for the file's bytes."""
    target = Path(args["to"])
    part = (target if target.is_dir() else target.parent) / f".{os.urandom(8).hex()}.part"
    try:
        with part.open("xb") as output:
            file: FileView = download(partial(transfer, app), args["file"], output)
        target = target / safe_file_name(file["name"]) if target.is_dir() else target
        if target.exists() and not (args.get("force") or filecmp.cmp(part, target, shallow=False)):
            raise Conflict(
                f"{target} exists and has different content",
                hint="move it away, or replace it with --force",
            )
        return {**file, "path": str(part.replace(target))}
    except OSError as error:
        raise Precondition(
            f"cannot write {target}: {error.strerror}", hint="choose this folder, or /tmp"
        ) from None
    finally:
        if part.exists():
            part.unlink()
