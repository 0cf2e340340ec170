"""Linked worktrees: creating and removing them safely, and merging in them."""

from __future__ import annotations

import shutil
import tempfile
from itertools import count
from pathlib import Path
from typing import Final

from attrs import frozen

from mesh.worker.git.process import MECHANICAL, NETWORK_S_MAX, Git, GitError
from mesh.worker.git.repository import Repository

#: The line that ends a conflict in a merge by commit id, which is how this package merges.
_MARKER: Final = "^>>>>>>> [0-9a-f]{40}"
#: Paths per command line.
_PATHS_MAX: Final = 500


@frozen
class Worktree:
    """A linked git worktree, which may not exist yet. Callers must lock it."""

    repository: Repository
    folder: Path

    @classmethod
    def named(cls, repository: Repository, name: str) -> Worktree:
        return cls(repository, repository.worktree_folder(name))

    @property
    def git(self) -> Git:
        return self.repository.git.inside(self.folder)

    def git_directory(self) -> Path | None:
        """Return the worktree's own git directory; None if it is not a worktree of this clone."""
        try:
            pointer = (self.folder / ".git").read_text().removeprefix("gitdir: ").rstrip("\n")
        except (OSError, UnicodeDecodeError):
            return None
        directory = (self.folder / pointer).resolve()
        is_ours = directory.parent == (self.repository.common / "worktrees").resolve()
        return directory if is_ours and (directory / "HEAD").exists() else None

    def is_usable(self) -> bool:
        """Whether the worktree is fully checked out, which git shows by writing the index last."""
        directory = self.git_directory()
        return directory is not None and (directory / "index").exists()

    def add(self, commit: str, branch: str | None = None) -> None:
        """Create the worktree at *commit*, on *branch* (which is set to it) or detached."""
        head = ("--detach",) if branch is None else ("-B", branch)
        # Git fails if it reads the list of worktrees while another one is half created.
        with self.repository.lock("worktrees"):
            arguments = ("worktree", "add", "--quiet", *head, "--", str(self.folder), commit)
            self.repository.git(*MECHANICAL, *arguments)

    def remove(self) -> None:
        """Delete the worktree's directory with everything in it, and unregister it from git."""
        # A half-deleted worktree would look like one in which the agent has deleted files.
        trash = self.folder.with_name(f"{self.folder.name}.removed")
        shutil.rmtree(trash, ignore_errors=True)
        if self.folder.exists():
            self.folder.rename(trash)
        with self.repository.lock("worktrees"):
            self.repository.git.run("worktree", "remove", "-f", "-f", "--", str(self.folder))
        shutil.rmtree(trash, ignore_errors=True)

    def set_aside(self) -> Path:
        """Rename a folder that is not a usable worktree; return its new path."""
        names = (self.folder.with_name(f"{self.folder.name}.stale-{n}") for n in count(1))
        return self.folder.rename(next(name for name in names if not name.exists()))

    def head(self) -> str:
        return self.git("rev-parse", "--verify", "HEAD")

    def merge(self, commit: str, message: str, *options: str) -> list[str]:
        """Merge *commit*; return the conflicting files. If any, the merge stays in progress."""
        result = self.git.run(
            *MECHANICAL,
            "merge",
            "--quiet",
            "--no-edit",
            "--no-log",
            *options,
            "-m",
            message,
            commit,
        )
        if result.code == 0:
            return []
        conflicts = self.git.paths("diff", "--name-only", "--diff-filter=U")
        if not conflicts:
            raise GitError(f"cannot merge {commit[:12]}: {result.reason}")
        return conflicts

    def write_tree(self) -> str:
        """Write the worktree's unignored files as a git tree and return its id; keep the index."""
        directory = self.git_directory()
        if directory is None:
            raise GitError(f"{self.folder} is no longer a git worktree")
        with tempfile.TemporaryDirectory(dir=directory) as scratch:
            # With its modification time, by which git detects files changed in the same instant.
            index = shutil.copy2(directory / "index", scratch)
            git = self.git.using(GIT_INDEX_FILE=str(index))
            # Exit code 1 means that something was skipped, such as a nested repository.
            added = git.run(*MECHANICAL, "add", "--all", "--ignore-errors")
            if added.code not in {0, 1}:
                raise GitError(f"cannot save the files in {self.folder}: {added.reason}")
            return git("write-tree")

    def update_submodules(self) -> None:
        """Check out submodules, from the user's checkout where it has them. Raises GitError."""
        if not (self.folder / ".gitmodules").exists():
            return
        pattern = r"^submodule\..*\.path$"
        listed = self.repository.git.run("config", "-zf", ".gitmodules", "--get-regexp", pattern)
        for entry in filter(None, listed.output.split("\0")):
            key, _, path = entry.partition("\n")
            source = self.repository.top / path
            if (source / ".git").exists():
                local = (f"{key.removesuffix('.path')}.url={source}", "protocol.file.allow=always")
                options = [word for setting in local for word in ("-c", setting)]
                self.git.run(*options, "submodule", "update", "--quiet", "--", path)
        result = self.git.run(
            "submodule", "update", "--quiet", "--init", "--recursive", timeout_s=NETWORK_S_MAX
        )
        if result.code:
            raise GitError(f"cannot check out the submodules: {result.reason}")


def unresolved_files(repository: Repository, base: str, commit: str) -> list[str]:
    """Return the files changed from *base* to *commit* that still contain our conflict markers."""
    git, found = repository.git, []
    changed = git.paths("diff-tree", "-r", "--name-only", f"-G{_MARKER}", base, commit)
    for at in range(0, len(changed), _PATHS_MAX):
        paths = changed[at : at + _PATHS_MAX]
        listed = git.run("--literal-pathspecs", "grep", "-lzE", _MARKER, commit, "--", *paths)
        found += [name.partition(":")[2] for name in listed.output.split("\0") if name]
    return found
