"""
The current git branch and the project that is linked to the repository.

Both are read from git's files, because starting git would slow every command.
"""

from __future__ import annotations

import os
from typing import Final

from mesh.core.errors import MeshError, NotFound

_HEAD: Final = "ref: refs/heads/"
#: All work starts from these branches, so they do not identify a task's work.
_TRUNKS: Final = frozenset({"main", "master", "trunk"})
#: The file with the project's id, in the git directory that all worktrees share.
LINK_FILE: Final = "mesh/project"


def current_branch() -> str | None:
    """Return the git branch checked out here; None outside git or on main, master or trunk."""
    directory = git_directory()
    head = "" if directory is None else first_line(f"{directory}/HEAD")
    if head == f"{_HEAD}.invalid":
        # The clone uses reftable, which only git can read.
        import subprocess  # noqa: PLC0415 - frequent commands do without it

        asked = ("git", "symbolic-ref", "--quiet", "HEAD")
        try:
            head = "ref: " + os.fsdecode(subprocess.check_output(asked)).strip()  # noqa: S603
        except OSError, subprocess.CalledProcessError:
            return None
    name = head.removeprefix(_HEAD)
    return name if head != name and name not in _TRUNKS else None


def git_directory() -> str | None:
    """Return the git directory of the worktree that contains the current folder."""
    try:
        folder = os.getcwd()  # noqa: PTH109 - strings are faster than paths here
    except OSError:
        return None
    while not os.path.lexists(git := f"{folder}/.git"):
        folder, child = os.path.dirname(folder), folder  # noqa: PTH120 - as above
        if folder == child:
            return None
    if os.path.isfile(git):  # noqa: PTH113 - as above
        return os.path.join(folder, first_line(git).removeprefix("gitdir: "))  # noqa: PTH118
    return git


def first_line(path: str) -> str:
    """Return the first line of a file; empty if it cannot be read."""
    try:
        with open(path, encoding="utf-8") as file:  # noqa: PTH123 - as above
            return file.readline(4096).strip()
    except OSError, UnicodeDecodeError:
        return ""


def _shared_line(name: str) -> str:
    """Return the first line of a file in the git directory that all worktrees share."""
    directory = git_directory()
    if directory is None:
        return ""
    common = first_line(f"{directory}/commondir") or "."
    prefix = common if common.startswith("/") else f"{directory}/{common}"
    return first_line(f"{prefix}/{name}")


def linked_project() -> str | None:
    """Return the id of the project that `mesh link` has tied to the current git repository."""
    return _shared_line(LINK_FILE) or None


def is_set_up() -> bool:
    """Whether `mesh setup` has prepared the current clone."""
    from mesh.worker.git.clones.project_values import STATE_FILE  # noqa: PLC0415 - rarely needed

    return bool(_shared_line(STATE_FILE))


def set_up_project() -> str | None:
    """Return where new tasks go in a clone that is set up. In a sandbox, the node decides."""
    project = None if "MESH_CONFINED" in os.environ else linked_project()
    return project if project and is_set_up() else None


def explain_stale_link(error: MeshError) -> MeshError:
    """Return *error*, or a clearer one if the project set by `mesh link` was not found."""
    project = linked_project() if error.code == NotFound.code else None
    if project is None or project not in error.message:
        return error
    return NotFound(
        f"this repository is linked to the project {project[:8]}, which this mesh does not have",
        hint="link another with `mesh link PROJECT`, or run `mesh link --remove`",
    )
