"""`mesh setup --remove`: undoing what the set-up did to this clone. No work is deleted."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from cli.app import App
from cli.client.repository import LINK_FILE
from cli.commands.clone_setup.run import own_clone
from cli.commands.service import remove_services_in
from mesh.core.errors import MeshError, Precondition
from mesh.observe.processes import folder_of, is_running
from mesh.storage import setup_notices
from mesh.storage.worker_registry import registrations
from mesh.worker import outside
from mesh.worker.git.branches import leftovers
from mesh.worker.git.clones.project_values import STATE_FILE
from mesh.worker.git.clones.repository import WORKTREES, Repository
from mesh.worker.git.worktrees import spares
from mesh.worker.git.worktrees.installed_files import STORE
from mesh.worker.project import acceptance
from mesh.worker.project.file import PATH
from mesh.worker.project.table import SETTINGS
from mesh.worker.setup import dropped
from mesh.worker.watchdog import delete_folder

#: The settings that a set-up may record in git's configuration.
_RECORDED: Final = ("agent", "agent-command", "target", "via")
_KEPT: Final = (
    f"kept: the mesh and its tasks, all branches, worktrees with unfinished work, and {PATH}\n"
    "  the node is not stopped; for that: mesh down"
)


def remove(app: App) -> int:
    repository = own_clone()
    if not (repository.common / STATE_FILE).exists():
        app.done({"changed": False, "removed": []}, f"{repository.top} is not set up")
        return 0
    removed = [
        f"the service {name}" for name in remove_services_in(app, partial(_is_inside, repository))
    ]
    _require_no_worker(app.home.path, repository)
    leftovers.remove_checks(repository)
    delete_folder(spares.shelf_of(repository))
    delete_folder(repository.state / STORE)
    outside.remove_if_empty(repository.common, repository.top / WORKTREES)
    dropped.record(repository, {})
    removed += _unset(repository)
    setup_notices.path_of(app.home.path, repository.common).unlink(missing_ok=True)
    (repository.common / LINK_FILE).unlink(missing_ok=True)
    # Last, so that an interrupted removal can be repeated.
    with repository.lock(acceptance.LOCK):
        (repository.common / STATE_FILE).unlink(missing_ok=True)
    removed += ["the link to the project", "the accepted settings"]
    lines = [f"✓ {repository.top} is no longer set up", f"removed: {', '.join(removed)}", _KEPT]
    app.done({"changed": True, "removed": removed}, "\n  ".join(lines))
    return 0


def _is_inside(repository: Repository, folder: str) -> bool:
    """All worktrees of a clone share its set-up, and a repository inside it has its own."""
    with suppress(MeshError, OSError):
        return Repository.open(Path(folder)).common.samefile(repository.common)
    return False


def _require_no_worker(home: Path, repository: Repository) -> None:
    """A running worker would go on without the settings that it has accepted."""
    for process in filter(is_running, (worker.process for worker in registrations(home))):
        if (folder := folder_of(process)) and _is_inside(repository, folder):
            raise Precondition(
                f"a worker (process {process.pid}) is running in this clone",
                hint="stop it with Ctrl-C or `mesh drain --wait`, and repeat this",
            )


def _unset(repository: Repository) -> Iterator[str]:
    for key in (SETTINGS[name].git_key for name in _RECORDED):
        if not repository.git.run("config", "--local", "--unset-all", key).code:
            yield f"git config {key}"
