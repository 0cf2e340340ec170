"""
The file by which a worker or a Python loop is listed in its node's home.

The file works without the node. It is empty while all is well, and otherwise says what is wrong.
`mesh drain` renames it from `NAME.active` to `NAME.draining`, which also works on a full disk.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from contextlib import suppress
from pathlib import Path
from typing import Final

ACTIVE: Final = ".active"
_DRAINING: Final = ".draining"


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

    def remove(self) -> None:
        for suffix in (ACTIVE, _DRAINING):
            with suppress(OSError):
                self._path(suffix).unlink()
