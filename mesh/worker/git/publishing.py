"""Publishing the commit that ends an attempt, or noting it for later."""

from __future__ import annotations

from typing import Final

from mesh.core.errors import MeshError
from mesh.worker.git.remote import Remote
from mesh.worker.protocols import Client

#: `UNPUBLISHED/VIA/BRANCH` is a commit that still has to be published.
UNPUBLISHED: Final = "refs/mesh/unpublished"


def publish(remote: Remote, client: Client, task: str, branch: str, commit: str) -> None:
    """Publish a task's *commit*. If that fails, leave it to `Publisher` and raise the error."""
    reference = f"{UNPUBLISHED}/{remote.via}/{branch}"
    try:
        remote.publish(client, task, branch, commit)
    except MeshError:
        remote.repository.set_reference(reference, commit)
        raise
    remote.repository.git("update-ref", "-d", reference)
