"""Deleting the local branches of the tasks that a clone has worked on, once they have landed."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final

from attrs import define, field

from mesh.core.branches import ID_CHARACTERS
from mesh.core.errors import MeshError
from mesh.worker.backoff import Backoff
from mesh.worker.git import leftovers
from mesh.worker.git.checkout import WORKED
from mesh.worker.git.repository import Repository
from mesh.worker.git.trailers import rewritten_deliveries
from mesh.worker.landing.lander import Lander
from mesh.worker.protocols import Client

#: The pause before another sweep although nothing has changed here. It doubles up to the limit.
PAUSE_S: Final = 15.0
PAUSE_S_MAX: Final = 3_600.0


@define
class BranchSweeper:
    """
    Sweeps whenever the queue or the clone changes, and ever less often in between.

    A sweep can fail, and a task can pass through the queue between two looks at it.
    """

    _backoff: Backoff = field(factory=Backoff)

    def step(self, client: Client, lander: Lander, queue: Sequence[str]) -> None:
        repository, merged = lander.repository, lander.route.merged_elsewhere
        worked = repository.references(f"{WORKED}/")
        state, now_s = (queue, worked, merged, lander.counts.total()), client.clock.now()
        if not worked or not self._backoff.is_due(now_s, state):
            return
        self._backoff.pause(now_s, PAUSE_S, PAUSE_S_MAX, state)
        with suppress(MeshError):
            tip = lander.remote.fetch(client)
            landed = {tip, *rewritten_deliveries(repository, tip), *merged}
            for reference in repository.references("refs/heads/mesh/"):
                task = reference.removeprefix("refs/heads/mesh/")[:ID_CHARACTERS]
                if f"{WORKED}/{task}" in worked:
                    with suppress(MeshError), repository.lock(task, wait=False):
                        _delete_if_contained(repository, task, reference, landed)


def _delete_if_contained(
    repository: Repository, task: str, reference: str, landed: Collection[str]
) -> None:
    others = "".join(f"^{commit}\n" for commit in landed)
    if repository.git("rev-list", "--ignore-missing", "-1", reference, "--stdin", stdin=others):
        return
    leftovers.repair_task(repository, task)
    with repository.lock("worktrees"):
        # `git branch` refuses a branch that is checked out.
        repository.git("branch", "-D", reference.removeprefix("refs/heads/"))
    repository.git("update-ref", "-d", f"{WORKED}/{task}")
