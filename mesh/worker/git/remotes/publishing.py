"""Publishing the commit that ends an attempt, or noting it for later."""

from __future__ import annotations

from typing import Final

from mesh.core.branches import ID_CHARACTERS
from mesh.core.errors import MeshError
from mesh.worker.git.remotes.remote import Remote
from mesh.worker.protocols import Client

#: `UNPUBLISHED/VIA/BRANCH` is a commit that still has to be published.
UNPUBLISHED: Final = "refs/mesh/unpublished"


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
        raise
    if remote.repository.resolve(reference):
        remote.repository.git("update-ref", "-d", reference)
