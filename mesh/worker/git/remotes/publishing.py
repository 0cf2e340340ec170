"""Publishing the commit that ends an attempt, or noting it for later."""

from __future__ import annotations

import os
from typing import Final

from mesh.core.branches import ID_CHARACTERS
from mesh.core.errors import MeshError
from mesh.worker.git.clones.repository import Repository, content
from mesh.worker.git.remotes.remote import Remote
from mesh.worker.protocols import Client

#: `UNPUBLISHED/VIA/BRANCH` is a commit that still has to be published.
UNPUBLISHED: Final = "refs/mesh/unpublished"
#: A file in the clone's state that changes with each such commit, so idle landers start no git.
_SIGNAL: Final = "unpublished"


def last_left(repository: Repository) -> bytes | None:
    """Return a value that changes whenever a commit is left under `UNPUBLISHED`."""
    return content(repository.state / _SIGNAL)


def publish(remote: Remote, client: Client, task: str, branch: str, commit: str) -> None:
    """Publish a task's *commit*. If that fails, leave it to `Publisher` and raise the error."""
    reference = f"{UNPUBLISHED}/{remote.via}/{branch}"

    def tell(error: MeshError | None) -> None:
        if error is not None:
            client.echo(f"{task[:ID_CHARACTERS]}: {error.message}")

    try:
        with remote.rate.explained(tell):
            remote.publish(client, task, branch, commit)
    except MeshError:
        remote.repository.set_reference(reference, commit)
        (remote.repository.state / _SIGNAL).write_text(os.urandom(8).hex())
        raise
    if remote.repository.resolve(reference):
        remote.repository.git("update-ref", "-d", reference)
