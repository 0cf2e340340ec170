"""How a task's worktree stood before its command ran. It outlives a worker that is killed."""

from __future__ import annotations

import json
from typing import Final

from attrs import asdict, frozen

from mesh.worker.git.worktree import Worktree

_FILE: Final = "mesh-opening.json"
#: Unpublished commits named in one message.
_COMMITS_MAX: Final = 3


@frozen
class Opening:
    """
    What was there before the command, and so is not its work.

    Attributes:
        commit: The tip of the task's branch, after the worker's merges.
        branches: The user's own branches.
        modified: The submodules that the set-up command has changed.
    """

    commit: str
    branches: list[str]
    modified: list[str]

    @classmethod
    def read(cls, worktree: Worktree) -> Opening | None:
        directory = worktree.git_directory()
        if directory is None:
            return None
        try:
            return cls(**json.loads((directory / _FILE).read_text()))
        except (OSError, ValueError, TypeError):
            return None

    def write(self, worktree: Worktree) -> None:
        if (directory := worktree.git_directory()) is not None:
            (directory / _FILE).write_text(json.dumps(asdict(self)))

    def borrowed(self, worktree: Worktree, commit: str) -> list[str]:
        """Return a few of the user's unpublished commits that the command merged into *commit*."""
        repository = worktree.repository

        def unpublished(*tips: str) -> list[str]:
            listing = ("rev-list", "--stdin", "--not", "--remotes", self.commit, "--")
            return repository.git(*listing, stdin="".join(f"{tip}\n" for tip in tips)).split()

        if commit == self.commit or not (new := unpublished(commit)):
            return []
        tips = repository.references("refs/heads/")
        users = set(unpublished(*(tips[name] for name in self.branches if name in tips)))
        users -= worktree.commits_made() if users else set()
        return [found for found in new if found in users][:_COMMITS_MAX]
