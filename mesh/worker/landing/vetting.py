"""What a lander may merge for a delivery, and whether it may merge it at all."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from attrs import frozen

from mesh.operations.arguments import ITEMS_MAX
from mesh.worker.git.branches import conflicts
from mesh.worker.git.branches.change import Change
from mesh.worker.git.branches.task_branch import one_line
from mesh.worker.git.clones.process import GitError, valid_unicode
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees.worktree import name_files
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
    """The delivery goes back to an agent. The attributes are arguments of `landing_reject`."""

    reason: str
    cause: str = "check"
    files: tuple[str, ...] = ()
    failed_check: bool = False


@frozen
class Unchanged:
    """The delivery adds nothing to the target."""


@frozen
class OnTarget:
    """The task's change is in the target's history, but no lander put it there."""


def vet(
    client: Client, repository: Repository, delivery: QueuedDelivery, tip: str
) -> Vetted | Rejected | Unchanged | OnTarget:
    """Decide what to merge onto *tip* for *delivery*, whose commit this clone has."""
    change = _mergeable(repository, delivery, tip)
    if not isinstance(change, Change):
        return change
    files = change.files()
    if not files:
        return Unchanged()
    if violations := _violations(client, delivery["id"], files, set(change.deleted())):
        return Rejected(f"plan_violation: {'; '.join(violations)}")
    return Vetted(change.commit, change.base, tuple(files))


def predict(repository: Repository, delivery: QueuedDelivery, tip: str) -> str | None:
    """Return the commit that another lander will merge for *delivery*, if it can be known here."""
    if repository.has(delivery["commit"]):
        with suppress(GitError):
            if isinstance(change := _mergeable(repository, delivery, tip), Change):
                return change.commit
    return None


def _mergeable(
    repository: Repository, delivery: QueuedDelivery, tip: str
) -> Change | Rejected | Unchanged | OnTarget:
    """Return what *tip* would gain from a delivery: a change whose bases are in its history."""
    commit = delivery["commit"]
    if commit is None:
        return Rejected("it was delivered without a commit")
    if delivery["stale"]:
        return Rejected(delivery["stale"], "stale")
    if repository.contains(tip, commit):
        pushed = Change.measure(repository, commit, delivery["bases"])
        return OnTarget() if pushed and pushed.files() else Unchanged()
    change = Change.measure(repository, commit, (tip, *delivery["bases"]))
    if change is None:
        return Rejected(f"commit {commit[:12]} has no history in common with the target")
    if unresolved := conflicts.left_in(change):
        return Rejected(f"conflict markers are left in {name_files(unresolved)}")
    if change.rests_on([tip]):
        return change
    replayed = change.replayed(tip, f"{one_line(delivery['title'])}\n\nReplayed from {commit}.\n")
    cause = "a commit that it builds on is no longer on the target"
    if isinstance(replayed, list):
        names = tuple(map(valid_unicode, replayed))
        return Rejected(f"{cause}, and it conflicts in {name_files(names)}", "stale", names)
    if delivery["is_reviewed"] and not replayed.has_same_patch(change):
        return Rejected(f"{cause}, and its patch is no longer the one that was approved", "stale")
    return replayed


def _violations(client: Client, task: str, files: list[str], deleted: set[str]) -> list[str]:
    """Check the plans again: they may have changed since the deliverer's node has read them."""
    for at in range(0, len(files), ITEMS_MAX):
        names = files[at : at + ITEMS_MAX]
        arguments = {
            "node": task,
            "files": [valid_unicode(name) for name in names],
            "deleted": [valid_unicode(name) for name in names if name in deleted],
            "count": len(files),
        }
        if violations := client.call("change_check", arguments)["violations"]:
            return violations
    return []
