"""
Whether a home is a copy, which may lack what its original has done since.

A file's time of birth survives a rename and a new mount, but no copy. So the file `birth` contains
its own time of birth, and a copy of it contains a wrong one. A running node replaces the file at
its start, since a copy that is written over the home's files would otherwise match again.

A snapshot of a disk keeps the times, and some file systems have none. Such a home counts as the
original.
"""

from __future__ import annotations

import ctypes
import os
import struct
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from mesh.storage.mounts import shared_type
from mesh.storage.replacing import replacing

NAME: Final = "birth"
_AT_EMPTY_PATH: Final = 0x1000
_STATX_BTIME: Final = 0x800
#: Of Linux's `struct statx`: the mask of the fields that are set, and the time of birth.
_STATX: Final = struct.Struct("=I76xqI164x")
_BYTES_MAX: Final = 128


def is_copy(home: Path) -> bool:
    # Open it for writing, so that an overlay file system copies it out of a container's image.
    with suppress(OSError), (home / NAME).open("r+b") as file:
        noted = file.read(_BYTES_MAX)
        actual = _birth(file.fileno())
        # The times of a shared file system may differ between its clients.
        return bool(noted.endswith(b"\n") and actual and noted != actual and not shared_type(home))
    return False


def mark_original(home: Path) -> None:
    """Make a home count as an original. On a full disk, it stays as it was."""
    with suppress(OSError), replacing(home / NAME, mode=0o600, draft_name=f"{NAME}.new") as file:
        file.write(_birth(file.fileno()))


def _birth(descriptor: int) -> bytes:
    """Return a line that tells an open file from its copies; nothing if the system cannot."""
    if sys.platform == "darwin":
        # A Mac's copies keep the time, but its file systems do not reuse an inode's number.
        return b"%d\n" % os.fstat(descriptor).st_ino
    # Portable builds of Python lack `os.statx`, and so do old C libraries.
    statx = getattr(ctypes.CDLL(None), "statx", None)
    record = ctypes.create_string_buffer(_STATX.size)
    if statx is None or statx(descriptor, b"", _AT_EMPTY_PATH, _STATX_BTIME, record):
        return b""
    mask, seconds, nanoseconds = _STATX.unpack(record.raw)
    return b"%d.%09d\n" % (seconds, nanoseconds) if mask & _STATX_BTIME and seconds else b""
