"""Publishing the commits that their attempts could not publish."""

from __future__ import annotations

from contextlib import suppress
from typing import Final, Literal

from attrs import define, field

from mesh.core.backoff import Backoff
from mesh.core.branches import ID_CHARACTERS
from mesh.core.errors import MeshError
from mesh.worker.git.remotes.publishing import UNPUBLISHED, last_left
from mesh.worker.git.remotes.push_rate import RateReached
from mesh.worker.git.remotes.remote import ChangeRefused, Remote, TargetVanished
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
#: Stands for the stage `landing` while a lander has its turn at the task.
_CLAIMED: Final = "claimed"


@define
class Publisher:
    """
    Publishes the commits of this clone that could not be published earlier.

    A delivery whose commits are refused is returned. Any other obstacle becomes its wait.
    """

    remote: Remote
    _retries: dict[str, Backoff] = field(factory=dict)
    #: The value of `last_left` when nothing was pending; False while something may be.
    _idle_at: bytes | Literal[False] | None = field(init=False, default=False)
    #: What has happened in the current step.
    _has_fetched: bool = field(init=False, default=False)
    _has_waited: bool = field(init=False, default=False)

    def step(self, client: Client) -> None:
        """Publish what is due. A step waits for the rate only once, since landings wait for it."""
        repository = self.remote.repository
        # This comes first, so that a commit that is left during the listing is seen the next time.
        if (signal := last_left(repository)) == self._idle_at:
            return
        folder = f"{UNPUBLISHED}/{self.remote.via}/"
        pending = repository.references(folder)
        self._idle_at = False if pending else signal
        self._retries = {
            commit: self._retries.get(commit, Backoff()) for commit in pending.values()
        }
        self._has_fetched = False
        self._has_waited = False
        for reference, commit in pending.items():
            branch = reference.removeprefix(folder)
            task = branch.removeprefix("mesh/")[:ID_CHARACTERS]
            if not self._has_waited and self._retries[commit].is_due(client.clock.now()):
                with suppress(MeshError), repository.lock(task, wait=False):
                    if self._settle(client, task, branch, commit):
                        repository.git("update-ref", "-d", reference, commit)

    def _settle(self, client: Client, task: str, branch: str, commit: str) -> bool:
        """Try to publish *commit*, or else say why not; return whether nothing is left to do."""
        stage = _stage(client, task)
        retry = self._retries[commit]
        if stage in _ENDED:
            return True
        if stage == "running":
            return False  # The delivery is on its way, or a later attempt will replace the commit.
        if stage == _CLAIMED:
            return False  # That lander has the commit, and would not delete a branch that is late.
        try:
            # While the server is unreachable, this spares running the pre-push hook.
            with suppress(TargetVanished):
                if not self._has_fetched:
                    self.remote.fetch(client)
            self._has_fetched = True
            with waits.for_push(self.remote.rate, client, task) as self._has_waited:
                if self._has_waited and _stage(client, task) != stage:
                    return False
                self.remote.publish(client, task, branch, commit)
        except RateReached:
            return False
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


def _stage(client: Client, task: str) -> str:
    shown = client.call("show", {"node": task})
    is_claimed = shown["claim"] is not None and shown["claim"]["lease"] == "held"
    return _CLAIMED if is_claimed and shown["stage"] == "landing" else str(shown["stage"])
