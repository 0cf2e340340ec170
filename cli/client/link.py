"""The project to which the current git repository is linked, read without starting git."""

from __future__ import annotations

from typing import Final

from cli.client.branch import first_line, git_directory
from mesh.core.errors import MeshError, NotFound

#: The file with the project's id, in the git directory that all worktrees share.
LINK_FILE: Final = "mesh/project"


def linked_project() -> str | None:
    """Return the id of the project that `mesh link` has tied to the current git repository."""
    directory = git_directory()
    if directory is None:
        return None
    common = first_line(f"{directory}/commondir") or "."
    prefix = common if common.startswith("/") else f"{directory}/{common}"
    return first_line(f"{prefix}/{LINK_FILE}") or None


def explain_stale_link(error: MeshError) -> MeshError:
    """Return *error*, or a clearer one if the project set by `mesh link` was not found."""
    project = linked_project() if error.code == NotFound.code else None
    if project is None or project not in error.message:
        return error
    return NotFound(
        f"this repository is linked to the project {project[:8]}, which this mesh does not have",
        hint="link another with `mesh link PROJECT`, or run `mesh link --remove`",
    )
