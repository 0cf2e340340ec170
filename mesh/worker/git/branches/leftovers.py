"""
Removing the worktrees that killed workers have left in a clone.

A worktree is a leftover if nobody holds the lock under which it is used. The user's own worktrees,
and folders that hold work which no branch has, are never removed.
"""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from mesh.core.branches import ID_CHARACTERS, branch_of, prefix_of
from mesh.core.errors import MeshError, NotFound, Pruned
from mesh.worker import outside
from mesh.worker.git.branches.task_branch import TaskBranch
from mesh.worker.git.clones import references
from mesh.worker.git.clones.process import GitError, Result
from mesh.worker.git.clones.repository import Busy, Repository, line_of
from mesh.worker.git.worktrees import environments, spares
from mesh.worker.git.worktrees.preparation import THROWAWAY
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.protocols import Client
from mesh.worker.watchdog import delete_folder

#: The locks under which check folders are used: by turns, and by a writer that seeks conflicts.
LANDING_LOCK: Final = "landing"
CONFLICTS_LOCK: Final = "conflicts"
#: The shelf beside a check folder. Build caches know that folder, so its files stay its own.
CHECK_SHELF: Final = ".mesh-spare"
_TASK: Final = re.compile(rf"[a-z2-7]{{{ID_CHARACTERS}}}")
_ENDED: Final = ("done", "cancelled", "failed")


def repair_task(repository: Repository, task: str) -> None:
    """Repair what git needs to work on *task*, whose lock the caller holds."""
    short = task[:ID_CHARACTERS]
    names = (f"refs/heads/mesh/{short}", f"refs/mesh/worked/{short}")
    references.repair(repository, *names, f"refs/mesh/**/mesh/{short}")
    if _half_made(repository):
        with repository.lock("worktrees"):
            _unregister_half_made(repository)


def fetching(repository: Repository, fetch: Callable[[], Result], *written: str) -> Result:
    """
    Run *fetch*; if the clone makes it fail, repair the clone and run it once more.

    A fetch reads every reference and every worktree's HEAD, so it also fails while git creates a
    worktree. It writes the references that start with *written*, whose lock the caller holds.
    """
    if not (result := fetch()).shows_damage:
        return result
    references.repair(repository, *written)
    references.restore(repository, "refs/heads/mesh/", "refs/mesh/")
    with repository.lock("worktrees"):
        _unregister_half_made(repository)
        return repository.git.require_intact(fetch())


def checks_stem(repository: Repository) -> Path | None:
    """Return how the paths of a clone's check folders begin; None if there is no cache for them."""
    name = hashlib.sha256(os.fsencode(repository.common)).hexdigest()[:12]
    if (folder := outside.opened(repository.common)) is not None:
        return folder / "checks" / name
    with suppress(OSError, RuntimeError):
        cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache").resolve()
        if not cache.is_relative_to(repository.top):
            return cache / "worknode-mesh" / "checks" / name
    return None


def remove_checks(repository: Repository) -> None:
    """Remove the worktrees of checks that no longer run, except those that `mesh.keep` keeps."""
    for _, folder in repository.registered():
        is_landers = _is_landers(repository, folder) and not repository.setting("mesh.keep")
        is_throwaway = folder.parent.name.startswith(THROWAWAY)
        if is_landers or (is_throwaway and not Worktree(repository, folder).is_taken_over()):
            locks = (LANDING_LOCK, CONFLICTS_LOCK) if is_landers else (folder.parent.name,)
            with suppress(Busy), _holding(repository, *locks):
                own = folder.parent / CHECK_SHELF if is_landers else None
                Worktree(repository, folder, own).remove()
                with suppress(OSError):
                    folder.parent.rmdir()
    spares.expire(spares.shelf_of(repository))
    environments.expire(repository)
    # Git does not know a folder whose lander died before it added the worktree.
    stem = checks_stem(repository)
    for folder in stem.parent.glob(f"{stem.name}-*") if stem else ():
        if not repository.setting("mesh.keep"):
            with suppress(Busy), _holding(repository, LANDING_LOCK, CONFLICTS_LOCK):
                shelf = folder / CHECK_SHELF
                for path in set(folder.glob("*")) - {shelf} if spares.expire(shelf) else [folder]:
                    delete_folder(path)


@contextmanager
def _holding(repository: Repository, *locks: str) -> Iterator[None]:
    with ExitStack() as held:
        for lock in locks:
            held.enter_context(repository.lock(lock, wait=False))
        yield


def remove_ended(repository: Repository, client: Client, kept: set[str]) -> None:
    """Commit and remove the worktrees of tasks that have ended. *kept* collects those that stay."""
    top = repository.tasks_folder
    folders = {*top.glob("*"), *(folder for _, folder in repository.registered())}
    names = {path.name.removesuffix(".removed") for path in folders if path.parent == top}
    for short in sorted(set(filter(_TASK.fullmatch, names)) - kept):
        if Worktree(repository, top / short).is_taken_over():
            continue
        with suppress(Busy, NotFound, GitError):
            task = _shown(client, short)
            if not task or task["stage"] not in _ENDED or not task["id"].startswith(short):
                continue
            name = task["fields"].get("branch")
            if not (repository.is_branch_name(name) and name.startswith(prefix_of(task["id"]))):
                name = branch_of(task["id"], task["title"])
            with repository.lock(short, wait=False):
                repair_task(repository, short)
                branch = TaskBranch(Worktree(repository, top / short), name, task["title"])
                branch.recover()
                branch.close()
            for note in branch.notes:
                client.echo(f"{short}: {note}")
            if branch.worktree.folder.exists():
                kept.add(short)


def _shown(client: Client, short: str) -> Any:
    """Return a task; None if it is pruned or unknown, in which case its folder stays."""
    try:
        return client.call_once("show", {"node": short})
    except MeshError as error:
        if error.code not in {NotFound.code, Pruned.code}:
            raise
        return None


def _is_landers(repository: Repository, folder: Path) -> bool:
    checks = folder.parent.parent
    own = outside.recorded(repository.common)
    return checks.name == "checks" and (
        checks.parent.name == "worknode-mesh" or checks.parent == own
    )


def _half_made(repository: Repository) -> list[Path]:
    """Return the git directories of workers' worktrees that lack what git writes first."""
    top = repository.tasks_folder
    return [
        directory
        for directory, folder in repository.registered()
        if (
            (folder.parent == top and _TASK.fullmatch(folder.name))
            or folder.parent.name.startswith(THROWAWAY)
            or _is_landers(repository, folder)
        )
        and not (line_of(directory / "commondir") and line_of(directory / "HEAD").strip("0"))
    ]


def _unregister_half_made(repository: Repository) -> None:
    for directory in _half_made(repository):
        delete_folder(directory)
