"""How a task's worktree stood before its command ran. It outlives a worker that is killed."""

from __future__ import annotations

import json
from typing import Final

from attrs import asdict, frozen

from mesh.worker.git.branches.change import AUTHORSHIP
from mesh.worker.git.worktrees.worktree import Worktree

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
        except OSError, ValueError, TypeError:
            return None

    def write(self, worktree: Worktree) -> None:
        if (directory := worktree.git_directory()) is not None:
            (directory / _FILE).write_text(json.dumps(asdict(self)))

    def borrowed(self, worktree: Worktree, commit: str) -> list[str]:
        """Return a few of the user's unpublished commits that the command put into *commit*."""
        repository = worktree.repository

        def unpublished(*tips: str) -> dict[str, str]:
            """Return the authorship of each commit."""
            listing = ("--stdin", f"--format={AUTHORSHIP}", "--not", "--remotes", self.commit, "--")
            wanted = "".join(f"{tip}\n" for tip in tips)
            lines = repository.git("rev-list", *listing, stdin=wanted).split("\n")
            return {
                head[len("commit ") :]: line
                for head, line in zip(lines[::2], lines[1::2], strict=False)
            }

        if commit == self.commit:
            return []
        tips = repository.references("refs/heads/")
        if not (users := unpublished(*(tips[name] for name in self.branches if name in tips))):
            return []
        made = worktree.commits_made()
        authored = set(unpublished(commit).values())
        return [
            found for found, author in users.items() if author in authored and found not in made
        ][:_COMMITS_MAX]
