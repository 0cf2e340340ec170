"""Publishing the commit that ends an attempt, at once or when that becomes possible."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from attrs import define

from mesh.core.errors import MeshError
from mesh.worker.git.remote import Remote
from mesh.worker.git.task_branch import ID_CHARACTERS
from mesh.worker.protocols import Client

#: `UNPUBLISHED/VIA/BRANCH` is a commit that still has to be published.
UNPUBLISHED: Final = "refs/mesh/unpublished"


def publish(remote: Remote, client: Client, task: str, branch: str, commit: str) -> None:
    """Publish a task's *commit*. If that fails, leave it to `Publisher` and raise the error."""
    try:
        remote.publish(client, task, branch, commit)
    except MeshError:
        remote.repository.set_reference(f"{UNPUBLISHED}/{remote.via}/{branch}", commit)
        raise


@define
class Publisher:
    """Publishes the commits of this clone that could not be published earlier."""

    remote: Remote

    def step(self, client: Client) -> None:
        remote, repository = self.remote, self.remote.repository
        folder = f"{UNPUBLISHED}/{remote.via}/"
        for reference, commit in repository.references(folder).items():
            branch = reference.removeprefix(folder)
            task = branch.removeprefix("mesh/")[:ID_CHARACTERS]
            with suppress(MeshError), repository.lock(task, wait=False):
                if not repository.contains(remote.fetch(client), commit):
                    remote.publish(client, task, branch, commit)
                repository.git("update-ref", "-d", reference, commit)
