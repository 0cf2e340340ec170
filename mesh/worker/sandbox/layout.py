"""Where a worktree keeps its git data, and which parts of it a command needs."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path

from attrs import frozen

from mesh.core.branches import ID_CHARACTERS, prefix_of
from mesh.features.processes.bubblewrap import Mount
from mesh.worker import outside
from mesh.worker.git.clones.repository import WORKTREES


@frozen
class Layout:
    """A worktree's *top* folder, its own git *directory*, and the *common* one of its clone."""

    top: Path
    directory: Path
    common: Path
    #: Whether it is the user's own checkout, in which the user's git runs too.
    is_users: bool = False

    @classmethod
    def of(cls, folder: Path) -> Layout | None:
        """Find the worktree that contains *folder*, without running git."""
        for top in (folder, *folder.parents):
            directory = top / ".git"
            if directory.is_file():
                directory = (top / _line(directory).removeprefix("gitdir: ")).resolve()
            elif not directory.is_dir():
                continue
            if not (directory / "HEAD").is_file():
                return None
            directory = directory.resolve()
            return cls(top, directory, (directory / _line(directory / "commondir")).resolve())
        return None

    @property
    def is_linked(self) -> bool:
        return self.directory != self.common

    @property
    def branch_prefix(self) -> str | None:
        """How the names of the task's branches start; None unless this is a task's worktree."""
        is_task = re.fullmatch(rf"[a-z0-9]{{{ID_CHARACTERS}}}", self.top.name)
        parent = self.top.parent
        if parent.name != WORKTREES and parent != outside.recorded(self.common):
            return None
        return f"refs/heads/{prefix_of(self.top.name)}" if is_task else None

    def checkouts(self) -> list[Path]:
        """Return every worktree of the clone, and its common git directory, all resolved."""
        found = [self.top, self.common, *filter(None, [outside.opened(self.common)])]
        found += [self.common.parent] if self.common.name == ".git" else []
        with suppress(OSError):
            for directory in (self.common / "worktrees").iterdir():
                # There may be hundreds inside this one, which covers them.
                line = _line(directory / "gitdir")
                if line and not line.startswith(f"{self.top}/"):
                    found.append((directory / line).parent.resolve())
        return found

    def pointers(self) -> list[Path]:
        """Return the files that tell git where its directory and its configuration are."""
        names = ("commondir", "gitdir", "config.worktree")
        files = (self.top / ".git", *(self.directory / name for name in names))
        return [path for path in files if path.is_file()]

    def borrowed_objects(self) -> list[Path]:
        """Return the object folders of other clones, as after `git clone --reference`."""
        lines = _line(self.common / "objects/info/alternates").splitlines()
        return [Path(line) for line in lines if line.startswith("/") and Path(line).is_dir()]

    def submodules(self) -> list[Mount]:
        """Return the mount for the submodules' git directories, which are too large to copy."""
        modules = self.directory / "modules"
        if not self.is_users and (self.top / ".gitmodules").exists():
            modules.mkdir(exist_ok=True)
        # The user's own git obeys the configuration of the submodules in the user's checkout.
        mount = Mount(modules, "read" if self.is_users else "write", modules)
        return [mount] if modules.is_dir() else []

    def for_commits(self) -> list[Path]:
        """
        Return the folders in which a commit writes, for tools that cannot mount a private copy.

        In a linked worktree they contain no hooks and no configuration.
        """
        names = ["objects", "lfs"]
        if self.branch_prefix:
            names += ["refs/heads/mesh", "logs/refs/heads/mesh"]
        elif _line(self.directory / "HEAD").startswith("ref:"):
            names += ["refs/heads", "logs/refs/heads"]
        names += ["reftable"]
        return [self.directory, *filter(Path.is_dir, (self.common / name for name in names))]

    def protected(self) -> list[Path]:
        """Return what must stay read-only, although it may lie inside `for_commits`."""
        names = ("hooks", "config", "info", "mesh", "modules", "objects/info")
        return [*self.pointers(), *filter(Path.exists, (self.common / name for name in names))]


def _line(path: Path) -> str:
    with suppress(OSError):
        return os.fsdecode(path.read_bytes()).strip()
    return ""
