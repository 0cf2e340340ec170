"""Publishing the unfinished work of an attempt, so that another machine can resume it."""

from __future__ import annotations

from attrs import define

from mesh.worker.git.remote import Remote
from mesh.worker.git.task_branch import TaskBranch
from mesh.worker.protocols import Client


@define
class Checkpoints:
    """Decides when an attempt's worktree is published."""

    #: The branch's tip and the tree at the last checkpoint.
    _saved: tuple[str | None, str] | None = None

    def publish(
        self, remote: Remote, client: Client, task: str, branch: TaskBranch, base: str
    ) -> str | None:
        """Publish a snapshot of the worktree if one is due, and return it."""
        commit = branch.snapshot()
        state = (branch.tip(), branch.repository.git("rev-parse", f"{commit}^{{tree}}"))
        if state == self._saved or commit == base:
            return None
        remote.checkpoint(client, task, branch.name, commit)
        self._saved = state
        return commit
