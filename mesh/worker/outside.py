"""
The folder outside its checkout in which a newly set-up clone has its worktrees.

Tools search the folders above theirs for settings and modules, and web frameworks refuse to serve
a path with a dot folder. A link in the git directory records the place, since `git clean` deletes
the one in the checkout.
"""

from __future__ import annotations

import hashlib
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from mesh.worker.watchdog import delete_folder

_RECORD: Final = "mesh/worktrees"


def recorded(common: Path) -> Path | None:
    """Return the folder of the clone with the git directory *common*; it may not exist."""
    link = common / _RECORD
    return link.readlink() if link.is_symlink() else None


def opened(common: Path) -> Path | None:
    """Like `recorded`, and create the folder; None if this user cannot have it."""
    with suppress(OSError):
        if (folder := recorded(common)) is not None:
            folder.mkdir(0o700, parents=True, exist_ok=True)
            return folder if folder.lstat().st_uid == os.geteuid() else None
    return None


def choose(top: Path) -> Path | None:
    """Return a place for the worktrees of the checkout *top*, if possible beside it."""
    name = top.name.lstrip(".")
    digest = hashlib.sha256(os.fsencode(top)).hexdigest()[:8]
    for parent in map(Path.resolve, (top.parent, Path.home(), Path("/var/tmp"))):  # noqa: S108
        is_enclosed = any(os.path.lexists(above / ".git") for above in (parent, *parent.parents))
        if "/." not in str(parent) and not is_enclosed and os.access(parent, os.W_OK):
            suffix = "" if parent == top.parent else f"-{digest}"
            return parent / f"{name}{suffix}-mesh-worktrees"
    return None


def record(common: Path, folder: Path) -> None:
    link = common / _RECORD
    link.parent.mkdir(exist_ok=True)
    link.unlink(missing_ok=True)
    link.symlink_to(folder)


def remove_if_empty(common: Path, link: Path) -> None:
    """Give the folder up, with the checkout's *link* to it, unless it holds a task's worktree."""
    with suppress(OSError):
        if (folder := opened(common)) is not None:
            delete_folder(folder / "checks")
            folder.rmdir()
            (common / _RECORD).unlink()
            link.unlink()
