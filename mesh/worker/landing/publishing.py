"""Publishing the commits that their attempts could not publish."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from attrs import define, field

from mesh.core.branches import ID_CHARACTERS
from mesh.core.errors import MeshError
from mesh.worker.backoff import Backoff
from mesh.worker.git.publishing import UNPUBLISHED
from mesh.worker.git.remote import ChangeRefused, Remote, TargetVanished
from mesh.worker.landing import waits
from mesh.worker.obstacles import as_mesh_error
from mesh.worker.protocols import Client

#: The pause after a failure. It doubles up to a limit, which is higher if a person must act.
RETRY_S: Final = 2.0
OFFLINE_RETRY_S_MAX: Final = 30.0
RETRY_S_MAX: Final = 300.0
#: The stages in which a task has a delivery, and those in which nobody needs its commits.
_DELIVERED: Final = ("review", "landing")
_ENDED: Final = ("done", "cancelled")


@define
class Publisher:
    """
    Publishes the commits of this clone that could not be published earlier.

    A delivery whose commits are refused is returned. Any other obstacle becomes its wait.
    """

    remote: Remote
    _retries: dict[str, Backoff] = field(factory=dict)

    def step(self, client: Client) -> None:
        repository, folder = self.remote.repository, f"{UNPUBLISHED}/{self.remote.via}/"
        pending = repository.references(folder)
        self._retries = {
            commit: self._retries.get(commit, Backoff()) for commit in pending.values()
        }
        for reference, commit in pending.items():
            branch = reference.removeprefix(folder)
            task = branch.removeprefix("mesh/")[:ID_CHARACTERS]
            if self._retries[commit].is_due(client.clock.now()):
                with suppress(MeshError), repository.lock(task, wait=False):
                    if self._settle(client, task, branch, commit):
                        repository.git("update-ref", "-d", reference, commit)

    def _settle(self, client: Client, task: str, branch: str, commit: str) -> bool:
        """Try to publish *commit*, or else say why not; return whether nothing is left to do."""
        stage, retry = client.call("show", {"node": task})["stage"], self._retries[commit]
        if stage in _ENDED:
            return True
        if stage == "running":
            return False  # The delivery is on its way, or a later attempt will replace the commit.
        try:
            # While the server is unreachable, this spares running the pre-push hook.
            with suppress(TargetVanished):
                self.remote.fetch(client)
            self.remote.publish(client, task, branch, commit)
        except (MeshError, OSError) as caught:
            error = as_mesh_error(caught)
            limit_s = OFFLINE_RETRY_S_MAX if error.retryable else RETRY_S_MAX
            retry.pause(client.clock.now(), RETRY_S, limit_s)
            return self._report(client, task, commit, stage, error)
        waits.report(client, task, None)
        return True

    def _report(self, client: Client, task: str, commit: str, stage: str, error: MeshError) -> bool:
        """Put *error* on the task if *commit* is its delivery; return whether to give up."""
        is_refused = isinstance(error, ChangeRefused)
        if stage not in _DELIVERED or client.call("diff", {"node": task})["commit"] != commit:
            return is_refused and stage in {"waiting", "ready", "failed"}
        if is_refused and stage == "landing":
            refusal = {"commit": commit, "reason": error.message, "cause": "refused"}
            client.call("landing_reject", {"node": task, **refusal})
            client.echo(f"returned {task}  {error.message.splitlines()[0]}")
            return True
        waits.report(client, task, error)
        return False
