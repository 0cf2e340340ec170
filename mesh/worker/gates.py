"""Running gates on a delivered commit, or on the files of the current checkout."""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from mesh.core.errors import LocalError, Precondition, Unavailable
from mesh.worker.code_metrics import failure, findings, is_measured
from mesh.worker.git.branches.change import Change
from mesh.worker.git.clones.process import Git, is_commit_id
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees.preparation import prepare, throwaway, try_start
from mesh.worker.landing.settings import GitSettings
from mesh.worker.shell import Shell

Gates = Sequence[Mapping[str, Any]]


def run_gates(
    folder: Path,
    commit: str | None,
    gates: Gates,
    files: list[str],
    bases: Sequence[str] = (),
    *,
    stopping: threading.Event | None = None,
) -> list[str]:
    """
    Return the findings of *gates* on *files*; no files means every tracked one.

    With *bases*, the files are those of the change from them to *commit*, however many or few.

    A *commit* is checked in a prepared worktree of its own, whatever else the clone contains.
    Without one, the gates run at the top of the checkout that contains *folder*, or outside git in
    *folder*.

    Raises:
        Unavailable: This machine lacks the commit, or cannot prepare any worktree.
    """
    repository = None
    with suppress(LocalError):
        repository = Repository.open(folder)
    settings = GitSettings.of(repository)
    with closing(settings.shell(stopping)) as shell:
        if commit is None:
            return _findings(repository.top if repository else folder, gates, files or None, shell)
        if not is_commit_id(commit):
            # The deliverer wrote this value, and git would accept more than commit ids.
            raise Precondition(
                f"the delivered commit {commit!r:.80} is not a valid commit id",
                hint="deliver the work again: mesh done TASK",
            )
        if repository is None or not repository.has(commit):
            raise Unavailable(
                f"commit {commit[:12]} is not in this clone yet",
                hint="run `git fetch`, then try again",
            )
        change = Change.measure(repository, commit, bases)
        measured = change.files() if change else files or None
        setup = settings.setup_in(repository)
        with throwaway(repository, commit) as worktree:
            if (failed := prepare(worktree, shell, setup)) is None:
                found = _findings(worktree.folder, gates, measured, shell)
                if not found or (failed := try_start(worktree, shell)) is None:
                    return found
        _require_working_setup(repository, shell, setup)
        return [f"set-up: {failure(failed)}"]


def _require_working_setup(repository: Repository, shell: Shell, setup: str | None) -> None:
    """Raise Unavailable if a worktree cannot be prepared without the delivery either."""
    with throwaway(repository, repository.head()) as worktree:
        if failed := prepare(worktree, shell, setup) or try_start(worktree, shell):
            raise Unavailable(
                f"no worktree can be prepared on this machine: {failure(failed)}",
                hint="correct the set-up command, or install what it needs",
            )


def _findings(top: Path, gates: Gates, files: list[str] | None, shell: Shell) -> list[str]:
    if files is None and any(map(is_measured, gates)):
        files = Git(top).paths("ls-files")
    return list(findings(top, gates, files or [], shell))
