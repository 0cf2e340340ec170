"""A sync that survives a power failure on every supported platform."""

from __future__ import annotations

import errno
import fcntl
import os
from pathlib import Path
from typing import Final

#: What a file system without `F_FULLFSYNC` (SMB, some FUSE mounts) reports.
_UNSUPPORTED: Final = frozenset({errno.ENOTSUP, errno.ENOTTY, errno.EINVAL})


def full_fsync(descriptor: int) -> None:
    """Flush a file or folder to stable storage. On macOS, `fsync` stops at the drive's cache."""
    command = getattr(fcntl, "F_FULLFSYNC", None)
    if command is not None:
        try:
            fcntl.fcntl(descriptor, command)
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
        else:
            return
    os.fsync(descriptor)


def sync_folder(path: Path) -> None:
    """Fsync a directory, so that the creation and removal of files in it are durable."""
    handle = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        full_fsync(handle)
    finally:
        os.close(handle)
