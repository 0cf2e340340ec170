"""Bubblewrap's command line, for `mesh spawn --sandbox` and for the worker's sandbox."""

from __future__ import annotations

import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Final, Literal

from attrs import frozen

from mesh.core.errors import Precondition

_OPTIONS: Final = {
    "read": "--ro-bind-try",
    "write": "--bind",
    "empty": "--tmpfs",
    "link": "--symlink",
}


@frozen
class Mount:
    """A path in the sandbox. It shows or links to *source*, by default this machine's same path."""

    path: Path
    access: Literal["read", "write", "empty", "link"] = "read"
    source: Path | None = None


def find_bubblewrap() -> str:
    """Return the path of bubblewrap. Raises Precondition."""
    if (program := shutil.which("bwrap")) is None:
        raise Precondition(
            "the sandbox needs bubblewrap, which this machine does not have",
            hint="install the package bubblewrap (Linux only); `mesh work` can also use --wrap",
        )
    return program


def mount_options(mounts: Iterable[Mount]) -> list[str]:
    """Return the options that make *mounts*, in that order. A missing read-only path is skipped."""
    words: list[str] = []
    for mount in mounts:
        source = () if mount.access == "empty" else (str(mount.source or mount.path),)
        words += (_OPTIONS[mount.access], *source, str(mount.path))
    return words
