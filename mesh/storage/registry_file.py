"""
The file by which a worker or a Python loop is listed in its node's home.

The file works without the node. It is empty while all is well, and otherwise says what is wrong.
`mesh drain` renames it from `NAME.active` to `NAME.draining`, which also works on a full disk.
Beside it, `NAME.status` has what `worker_status` describes.
"""

from __future__ import annotations

import os
from abc import ABC, abstractmethod
from contextlib import suppress
from pathlib import Path
from typing import Final

ACTIVE: Final = ".active"
_DRAINING: Final = ".draining"
_STATUS: Final = ".status"


class RegistryFile(ABC):
    """The life of such a file. A subclass gives the file's place and the format of its content."""

    @abstractmethod
    def _path(self, suffix: str) -> Path: ...

    def is_active(self) -> bool:
        return self._path(ACTIVE).exists()

    def drain(self) -> None:
        with suppress(FileNotFoundError):
            self._path(ACTIVE).replace(self._path(_DRAINING))

    def is_draining(self) -> bool:
        return self._path(_DRAINING).exists()

    def write_status(self, text: str) -> None:
        """Replace the status in place, which costs the disk least, and needs no free space."""
        path = self._path(_STATUS)
        try:
            with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "w") as file:
                file.write(text)
                file.truncate()
        except OSError:
            # An outdated status would make the worker look frozen.
            with suppress(OSError):
                path.unlink()

    def read_status(self) -> bytes | None:
        try:
            return self._path(_STATUS).read_bytes()
        except OSError:
            return None

    def status_written_s(self) -> float | None:
        """Return when the status was last written, by the wall clock; None if there is none."""
        try:
            return self._path(_STATUS).stat().st_mtime
        except OSError:
            return None

    def remove(self) -> None:
        for suffix in (ACTIVE, _DRAINING, _STATUS):
            with suppress(OSError):
                self._path(suffix).unlink()
