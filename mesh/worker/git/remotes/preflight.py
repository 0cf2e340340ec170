"""What a worker or lander tests before its first claim, while its user is still watching."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from mesh.core.errors import Precondition, Unavailable
from mesh.worker.connection import Connection
from mesh.worker.git.clones.filters import uses_lfs
from mesh.worker.git.clones.repository import Repository, SigningFailed
from mesh.worker.git.remotes.bundles import BundleRemote
from mesh.worker.git.remotes.remote import NoLander, Remote
from mesh.worker.git.remotes.server import ServerRemote
from mesh.worker.protocols import Client

#: How long a worker with `--until-empty` waits for a first lander that was started with it.
LANDER_WAIT_S: Final = 30.0
_POLL_S: Final = 1.0

Note = Callable[[str], None]


def check_worker(repository: Repository, remote: Remote | None, client: Client, note: Note) -> None:
    """
    Raise the error that would keep a worker in *repository* from delivering or landing any task.

    Being offline is only noted.
    """
    repository.git.require_version()
    _require_free_prefix(repository, remote)
    if error := _signing_error(repository):
        if remote is not None:
            raise error
        note(f"the worker's own commits will not be signed: {error.message}")
    if remote is None:
        return
    try:
        if isinstance(remote, ServerRemote):
            _check_server(remote, client)
        else:
            _require_no_lfs(repository, remote.fetch(client))
    except NoLander:
        _require_no_lfs(repository, repository.head())
        raise
    except Unavailable as error:
        if not error.retryable:
            raise
        note(f"starting offline: {error.message}")


def wait_for_lander(check: Callable[[], None], connection: Connection, *, is_patient: bool) -> None:
    """Repeat *check* while it raises `NoLander`: for `LANDER_WAIT_S`, or until stopped."""
    note = connection.note
    stopping = connection.stopping
    deadline_s = connection.clock.now() + LANDER_WAIT_S
    is_noted = False
    while not stopping.is_set():
        try:
            return check()
        except NoLander as error:
            if not is_patient and connection.clock.now() >= deadline_s:
                raise
            if not is_noted:
                note(f"waiting: {error.message} — {error.hint}")
            is_noted = True
        stopping.wait(_POLL_S)
    return None


def check_lander(remote: Remote, client: Client, note: Note) -> None:
    """Like `check_worker`, for `mesh land`. With `--via mesh`, call it before taking the role."""
    repository = remote.repository
    if not isinstance(remote, BundleRemote):
        check_worker(repository, remote, client, note)
        return
    repository.git.require_version()
    if error := _signing_error(repository):
        raise error
    local = repository.resolve(f"refs/heads/{remote.branch}")
    _require_no_lfs(repository, local or repository.resolve(remote.mirror) or repository.head())


def _require_free_prefix(repository: Repository, remote: Remote | None) -> None:
    if repository.resolve("refs/heads/mesh") or (remote is not None and remote.branch == "mesh"):
        raise _prefix_taken("this clone", "git branch -m mesh NEW")


def _prefix_taken(where: str, command: str) -> Precondition:
    return Precondition(
        f"{where} has a branch named mesh, so git cannot create the tasks' branches mesh/…",
        hint=f"rename it: {command}",
    )


def _check_server(remote: ServerRemote, client: Client) -> None:
    link = remote.link
    via = remote.via
    if link.has_branch("mesh"):
        raise _prefix_taken(
            f"the git remote {via}", f"git push {via} {via}/mesh:refs/heads/NEW :mesh"
        )
    # The user's clone may remember a branch that has been renamed since.
    remote.repository.git.run("update-ref", "-d", link.tracking("mesh"))
    tip = remote.fetch(client)
    # Anyone may fetch from a public repository.
    link.log_in_for_pushes(tip)


def _signing_error(repository: Repository) -> Precondition | None:
    try:
        repository.require_signer()
    except SigningFailed as error:
        return Precondition(
            f"commit.gpgSign is set, but git cannot sign without a prompt: {error.reason}",
            hint="unlock the key for as long as this runs, or turn signing off in this clone: "
            "git config commit.gpgSign false",
        )
    return None


def _require_no_lfs(repository: Repository, commit: str) -> None:
    if uses_lfs(repository.git, commit):
        raise Precondition(
            f"the repository {repository.top} uses Git LFS, whose files cannot travel with "
            "--via mesh",
            hint="land through a git server that stores them: leave out --via mesh",
        )
