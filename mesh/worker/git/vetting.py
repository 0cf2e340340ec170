"""What a lander may merge for a delivery, and whether it may merge it at all."""

from __future__ import annotations

from typing import TYPE_CHECKING

from attrs import frozen

from mesh.worker.git.repository import Repository
from mesh.worker.git.task_branch import name_files
from mesh.worker.git.worktree import unresolved_files
from mesh.worker.protocols import Client

if TYPE_CHECKING:
    from mesh.features.landing.queue import QueuedDelivery


@frozen
class Vetted:
    """The commit to merge, which changes *files* against *base*."""

    commit: str
    base: str
    files: tuple[str, ...]


@frozen
class Rejected:
    """The delivery goes back to an agent. *cause* and *files* are those of `landing_reject`."""

    reason: str
    cause: str = "check"
    files: tuple[str, ...] = ()


@frozen
class Unchanged:
    """The delivery adds nothing to the target."""


@frozen
class OnTarget:
    """The task's change is in the target's history, but no lander put it there."""


def vet(
    client: Client,  # noqa: ARG001
    repository: Repository,
    delivery: QueuedDelivery,
    tip: str,
) -> Vetted | Rejected | Unchanged | OnTarget:
    """Decide what to merge onto *tip* for *delivery*, whose commit this clone has."""
    commit = delivery["commit"]
    if commit is None:
        return Rejected("it was delivered without a commit")
    common = repository.git.run("merge-base", tip, commit).output.strip()
    if not common:
        return Rejected(f"commit {commit[:12]} has no history in common with the target")
    if common == commit:
        return Unchanged()
    if unresolved := unresolved_files(repository, common, commit):
        return Rejected(f"conflict markers are left in {name_files(unresolved)}")
    return Vetted(commit, common, tuple(repository.changed_files(common, commit)))


def predict(repository: Repository, delivery: QueuedDelivery, tip: str) -> str | None:  # noqa: ARG001
    """Return the commit that another lander will merge for *delivery*, if it can be known here."""
    return delivery["commit"] if repository.has(delivery["commit"]) else None
