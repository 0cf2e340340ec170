"""Preparing a worktree for a task's command, a check or a gate."""

from __future__ import annotations

import hashlib
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from mesh.worker.git.process import GitError
from mesh.worker.git.repository import Repository
from mesh.worker.git.worktree import Worktree
from mesh.worker.shell import Shell, ShellResult
from mesh.worker.watchdog import delete_folder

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


def try_start(worktree: Worktree, shell: Shell) -> ShellResult | None:
    """Start the services of a prepared worktree and end them; return the failure, if any."""
    run = shell.run("true", worktree.folder, starts=True) if shell.services.start else None
    return run if run and run.has_failed else None


@contextmanager
def temporary_folder(prefix: str, key: str = "") -> Iterator[Path]:
    """Yield a new private folder. With a *key*, its path is the same each time, unless taken."""
    folder = None
    with suppress(FileExistsError):
        if key:
            digest = hashlib.sha256(os.fsencode(key)).hexdigest()[:12]
            (path := Path(tempfile.gettempdir(), prefix + digest)).mkdir(0o700)
            folder = path
    folder = folder or Path(tempfile.mkdtemp(prefix=prefix))
    try:
        yield folder.resolve()
    finally:
        delete_folder(folder)


@contextmanager
def throwaway(repository: Repository, commit: str, key: str = "") -> Iterator[Worktree]:
    """Yield a detached worktree of *commit* in a `temporary_folder`, and delete it after."""
    with (
        temporary_folder(THROWAWAY, key and f"{repository.common} {key}") as folder,
        repository.lock(folder.name),
    ):
        worktree = Worktree(repository, folder / repository.top.name)
        try:
            worktree.add(commit)
            yield worktree
        finally:
            worktree.remove()
