"""`mesh audit COMMIT` for what only git can resolve: a name, or a commit inside a task's branch."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from mesh.core.errors import MeshError, NotFound
from mesh.worker.git.clones.repository import Repository

#: The merges after a commit that are tried. The one that landed it is nearly always the first.
_MERGES_MAX: Final = 20


def audit_revision(name: str, audit: Callable[[str], Any]) -> Any:
    """Return the audit of the task that brought the revision *name* here; None if none did."""
    try:
        repository = Repository.open(Path.cwd())
        commit = repository.git("rev-parse", "--verify", "--end-of-options", f"{name}^{{commit}}")
        ancestry = ("--merges", "--ancestry-path", "--topo-order", "--reverse", "--all")
        merges = repository.git("rev-list", *ancestry, f"^{commit}").split()
    except MeshError:
        return None
    if found := _task_of(commit, audit):
        return found
    for merge in merges[:_MERGES_MAX]:
        found = None if repository.contains(f"{merge}^", commit) else _task_of(merge, audit)
        # An agent that merges the target into its branch did not write those commits.
        if found and found["task"]["landing"]["commit"] == merge:
            return found
    return None


def _task_of(commit: str, audit: Callable[[str], Any]) -> Any:
    try:
        found = audit(commit)
    except MeshError as error:
        if error.code != NotFound.code:
            raise
        return None
    return found if "task" in found else None
