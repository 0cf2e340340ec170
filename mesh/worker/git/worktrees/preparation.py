"""Preparing a worktree for a task's command, a check or a gate."""

from __future__ import annotations

import hashlib
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from mesh.worker.git.clones.process import GitError
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees import copies, local_files, path_caches
from mesh.worker.git.worktrees.environments import Environment, Use
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.shell import Shell, ShellResult
from mesh.worker.watchdog import delete_folder

#: Starts the name of a temporary folder whose user holds the clone's lock of the same name.
THROWAWAY: Final = "mesh-check-locked-"


def prepare(
    worktree: Worktree,
    shell: Shell,
    setup: str | None,
    use: Use = Use.CHECK,
    *,
    may_reuse: bool = True,
) -> ShellResult | None:
    """
    Add the submodules and the files of `copy`, and run *setup*; return the step that failed.

    A worktree that holds just its commit *may_reuse* a kept environment, unless its *use* gives a
    verdict.
    """
    try:
        worktree.update_submodules()
    except GitError as error:
        return ShellResult("git submodule update", 1, error.message)
    names = copies.listed(worktree.repository)
    local_files.list_secrets(worktree, names)
    local_files.spare_tracked_values(worktree.repository, shell.services.variables)
    # A task has them already, hidden from git.
    copies.copy_into(worktree, [] if use is Use.TASK else names)
    if use.gives_verdict and worktree.repository.is_set_up:
        path_caches.forget(worktree)
    if not setup:
        return None
    versions = [(name, (worktree.repository.top / name).stat().st_ctime_ns) for name in names]
    environment = Environment(worktree, use, setup, (versions, shell.services.variables))
    is_kept = environment.is_possible
    run_setup = partial(shell.run, setup, worktree.folder, gives_verdict=use.gives_verdict)
    if is_kept and may_reuse and not use.gives_verdict:
        if environment.restore():
            return None
        if environment.restored and not run_setup().has_failed:
            environment.keep(names)
            return None
        # Not every set-up can run over its own results.
        environment.discard()
        copies.copy_into(worktree, names)
    if (result := run_setup()).has_failed:
        return result
    if is_kept:
        environment.keep(names)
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
