"""Choosing the project file that `mesh setup` shows: the target's, or the user's own edit."""

from __future__ import annotations

from attrs import frozen

from mesh.core.errors import LocalError
from mesh.worker.git.clones.repository import Repository
from mesh.worker.project.acceptance import file_at
from mesh.worker.project.file import FILE_BYTES_MAX, PATH


@frozen
class Source:
    """
    A project file.

    Attributes:
        is_own: It is the checkout's, and the target does not have it yet.
        note: Why the checkout's file is not the one.
    """

    data: bytes | None
    is_own: bool = False
    note: str | None = None


def choose_file(repository: Repository, tip: str | None) -> Source:
    """Return the checkout's file if its user has changed it, and else the one of the target."""
    theirs = tip and file_at(repository, tip)
    own = _in_checkout(repository)
    git = repository.git
    base = tip and git.run("merge-base", "HEAD", tip).output.strip()
    earlier = file_at(repository, base) if base else None
    if own is None or _plain(own) in {_plain(earlier), _plain(theirs or None)}:
        return Source(theirs or None)
    if theirs and theirs != earlier:
        note = f"your {PATH} is not used, since the target's has changed too; merge them"
        return Source(theirs, note=note)
    unpublished = ("HEAD", *([f"^{tip}"] if tip else []), "--", PATH)
    for commit in git("rev-list", "--max-count=1", *unpublished).split():
        tasks = (
            "refs/heads/mesh/",
            "refs/remotes/*/mesh/*",
            "refs/mesh/worked/",
            "refs/mesh/bundle/",
        )
        if git("for-each-ref", "--count=1", f"--contains={commit}", *tasks):
            note = f"{PATH} in this checkout is not used, since it comes from a task's branch"
            return Source(theirs or None, note=note)
    return Source(own, is_own=True)


def _plain(data: bytes | None) -> bytes | None:
    """Undo what `core.autocrlf` does to a checkout."""
    return data and data.replace(b"\r\n", b"\n")


def _in_checkout(repository: Repository) -> bytes | None:
    try:
        with (repository.top / PATH).open("rb") as file:
            return file.read(FILE_BYTES_MAX + 1)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise LocalError(
            f"{repository.top / PATH} cannot be read: {error.strerror}",
            hint="make it a readable file, or move what is in its way",
        ) from None
