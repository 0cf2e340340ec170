"""Preparing a worktree for a task's command, a check or a gate."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from mesh.worker.git.process import GitError
from mesh.worker.git.repository import Repository
from mesh.worker.git.worktree import Worktree
from mesh.worker.shell import Shell, ShellResult

#: Starts the name of a temporary folder whose user holds the clone's lock of the same name.
THROWAWAY: Final = "mesh-check-locked-"


def prepare(worktree: Worktree, shell: Shell, setup: str | None) -> ShellResult | None:
    """Check out the submodules and run the *setup* command; return the step that failed, if any."""
    try:
        worktree.update_submodules()
    except GitError as error:
        return ShellResult("git submodule update", 1, error.message)
    if setup and (result := shell.run(setup, worktree.folder)).has_failed:
        return result
    return None


@contextmanager
def throwaway(repository: Repository, commit: str) -> Iterator[Worktree]:
    """Yield a detached worktree of *commit* outside the user's checkout, and delete it after."""
    with (
        tempfile.TemporaryDirectory(prefix=THROWAWAY, ignore_cleanup_errors=True) as folder,
        repository.lock(Path(folder).name),
    ):
        worktree = Worktree(repository, Path(folder).resolve() / repository.top.name)
        try:
            worktree.add(commit)
            yield worktree
        finally:
            worktree.remove()
