"""The project to which the current git repository is linked, read without starting git."""

from __future__ import annotations

from typing import Final

from cli.client.branch import first_line, git_directory

#: The file with the project's id, in the git directory that all worktrees share.
LINK_FILE: Final = "mesh/project"


def linked_project() -> str | None:
    """Return the id that `mesh link` has recorded for the current folder's repository."""
    directory = git_directory()
    if directory is None:
        return None
    common = first_line(f"{directory}/commondir") or "."
    prefix = common if common.startswith("/") else f"{directory}/{common}"
    return first_line(f"{prefix}/{LINK_FILE}") or None
