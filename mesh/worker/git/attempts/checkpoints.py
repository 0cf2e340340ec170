"""Publishing the unfinished work of an attempt, so that another machine can resume it."""

from __future__ import annotations

from typing import Final

from attrs import define, field

from mesh.core.backoff import Backoff
from mesh.worker.git.branches.task_branch import TaskBranch
from mesh.worker.git.remotes.push_rate import RateReached
from mesh.worker.git.remotes.remote import VIA_MESH, Remote
from mesh.worker.protocols import Client

#: The pause after an attempt's first push of a checkpoint, and its limit as it doubles. It keeps
#: one attempt from taking every push that the rate has to spare, and spares servers without a rate.
PAUSE_S: Final = 60.0
PAUSE_S_MAX: Final = 300.0
#: A pause is also this many times what the checkpoint took, as with a slow hook or network.
COST_FACTOR: Final = 5


@define
class Checkpoints:
    """Decides when an attempt's worktree is published."""

    #: The branch's tip and the tree at the last checkpoint.
    _saved: tuple[str | None, str] | None = None
    _pushes: Backoff = field(factory=Backoff)
    _due_s: float = 0.0

    def publish(
        self, remote: Remote, client: Client, task: str, branch: TaskBranch, base: str
    ) -> str | None:
        """Publish a snapshot of the worktree if one is due, and return it."""
        began_s = client.clock.now()
        if began_s < self._due_s or not remote.rate.has_spare():
            return None
        commit = branch.snapshot()
        state = (branch.tip(), branch.repository.git("rev-parse", f"{commit}^{{tree}}"))
        if state == self._saved or commit == base:
            return None
        try:
            remote.checkpoint(client, task, branch.name, commit)
        except RateReached:
            return None
        finally:
            is_push = remote.via != VIA_MESH
            pause_s = self._pushes.pause(began_s, PAUSE_S, PAUSE_S_MAX) if is_push else 0.0
            self._due_s = began_s + max(pause_s, COST_FACTOR * (client.clock.now() - began_s))
        self._saved = state
        return commit
