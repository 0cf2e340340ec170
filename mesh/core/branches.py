"""The names of tasks' git branches."""

from __future__ import annotations

from typing import Final

#: Characters of a task's id by which its branches and its folder are named.
ID_CHARACTERS: Final = 8
_SLUG_CHARACTERS: Final = 40
_SAVED: Final = ".saved-"
#: The branch of a stacked pull request ends in this, which tells it from `mesh/ID.pr`.
STACK_SUFFIX: Final = "stack"
#: Starts the note that a worker adds to a result when it has committed the command's files.
COMMITTED_NOTE: Final = "Committed leftover changes to "


def prefix_of(task_id: str) -> str:
    """Return the common prefix of the names of a task's git branches, such as `mesh/4ozx4c3n`."""
    return f"mesh/{task_id[:ID_CHARACTERS]}"


def saved_branch(branch: str, commit: str) -> str:
    """Return the name under which *commit* is kept when it cannot go on *branch*."""
    return f"{branch}{_SAVED}{commit[:12]}"


def stash_prefix(task_id: str) -> str:
    """Return how the branches start that keep the stashes of a task's confined commands."""
    return f"{prefix_of(task_id)}{_SAVED}stash-"


def is_saved_branch(name: str) -> bool:
    return _SAVED in name


def is_stack_branch(name: str) -> bool:
    """Return whether *name* is the branch of a pull request that was opened in a stack."""
    return name.partition(".")[2].partition("-")[0] == STACK_SUFFIX


def branch_of(task_id: str, title: str) -> str:
    """Return the name of a task's git branch, such as `mesh/4ozx4c3n-draw-the-logo`."""
    words = "".join(c if c.isascii() and c.isalnum() else " " for c in title.lower()).split()
    slug = "-".join(words)[:_SLUG_CHARACTERS].strip("-")
    return f"{prefix_of(task_id)}-{slug}".rstrip("-")
