"""
Replacing a file, so that a reader finds the old content or the new, and never a part of either.

The new content goes into a *draft* beside the file, which is then renamed. A symbolic link at the
file's path is replaced, not followed, since a repository or a sandboxed command may have put it
there. For the user's own settings, pass `path.resolve()`, so that the link stays.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from mesh.storage.fsync import full_fsync, sync_folder


def replace_file(
    path: Path, text: str, *, mode: int | None = None, is_durable: bool = False
) -> None:
    """Replace or create a file with *text* in UTF-8; see `replacing`. Raises OSError."""
    with replacing(path, mode=mode, is_durable=is_durable) as file:
        file.write(text.encode())


@contextmanager
def replacing(
    path: Path,
    *,
    mode: int | None = None,
    is_durable: bool = False,
    draft_name: str | None = None,
    dir_fd: int | None = None,
) -> Iterator[BinaryIO]:
    """
    Yield a draft that replaces or creates *path*, unless the block raises.

    Args:
        path: The file. Its folder must exist.
        mode: The permissions. By default a file keeps its own, and a new one follows the umask.
        is_durable: Whether the new content must survive a power failure.
        draft_name: The draft's name, for a folder in which file names have a meaning. An existing
            file of that name is deleted. By default the name is unique, and begins with the name of
            *path*.
        dir_fd: The descriptor of the folder to which *path* is relative.

    Raises:
        OSError: The file is unchanged, unless only the last sync has failed.
    """
    assert dir_fd is None or not is_durable, "the folder is synced by its path"
    draft = path.with_name(draft_name or f"{path.name}.{os.urandom(4).hex()}.new")
    if mode is None:
        mode = _mode_of(path, dir_fd)
    _remove(draft, dir_fd)
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
    descriptor = os.open(draft, flags, 0o666 if mode is None else 0o600, dir_fd=dir_fd)
    try:
        with os.fdopen(descriptor, "wb") as file:
            if mode is not None:
                # Some file systems have no permissions, and refuse this.
                with suppress(PermissionError):
                    os.fchmod(descriptor, mode)
            yield file
            if is_durable:
                file.flush()
                full_fsync(descriptor)
        os.replace(draft, path, src_dir_fd=dir_fd, dst_dir_fd=dir_fd)
    except BaseException:
        # On a full disk, the draft would use the space that the user is trying to free.
        _remove(draft, dir_fd)
        raise
    if is_durable:
        sync_folder(path.parent)


def _mode_of(path: Path, dir_fd: int | None) -> int | None:
    """Return the permissions of a regular file, or None if there is none at *path*."""
    try:
        mode = os.lstat(path, dir_fd=dir_fd).st_mode
    except FileNotFoundError:
        return None
    return mode & 0o777 if stat.S_ISREG(mode) else None


def _remove(draft: Path, dir_fd: int | None) -> None:
    with suppress(FileNotFoundError):
        os.unlink(draft, dir_fd=dir_fd)
