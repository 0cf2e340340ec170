"""What people have done with a pull request's branch in git: replaced it, or merged it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from mesh.worker.git.branches.change import Change, tips_of
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.remote import Remote

if TYPE_CHECKING:
    from mesh.features.landing.pull_requests import PullRequestRecord


def since_replaced(
    remote: Remote, record: PullRequestRecord, head: str, commit: str, bases: Sequence[str]
) -> Change | None:
    """
    Return what *commit* adds to work that a force push has taken off the branch, now at *head*.

    Replayed on *head*, that change brings nothing back. None if *commit* has no such work.
    """
    repository = remote.repository
    own = record["own"]
    if own is None or head == commit:
        return None
    is_replaced = not repository.contains(head, own)
    former = filter(None, (own, record["head"], record["delivered"] if is_replaced else None))
    fetched = tips_of(repository, f"refs/remotes/{remote.via}/{record['branch']}")
    change = Change.measure(repository, commit, (*former, *fetched, head, *bases))
    if change is None or not change.rests_on([head, *bases]):
        return change
    # A delivery that was replayed has the replaced work without its commits.
    is_copy = is_replaced and change.rests_on(bases) and not repository.contains(commit, head)
    return (
        change.continued(commit, (own, *change.bases)) if is_copy and repository.has(own) else None
    )


def merged_as(repository: Repository, tip: str, head: str, own: str) -> str | None:
    """Return the commit with which the change of *head* came into *tip*, by any method."""
    git = repository.git
    if not (repository.has(head) and (change := Change.measure(repository, head, [tip]))):
        return None
    if change.base != head:
        files = change.files()
        if not files or not set(files).isdisjoint(repository.changed_files(head, tip)):
            return None
        walk = ("rev-list", "--first-parent", "--max-count=1", tip, "--", f":(literal){files[0]}")
        return git(*walk) or tip
    later = set(git("rev-list", "--ancestry-path", f"{head}..{tip}", "--").split())
    line = git("rev-list", "--first-parent", f"{head}..{tip}", "--").split()
    first = next((commit for commit in reversed(line) if commit in later), None)
    if first is not None and git("rev-parse", f"{first}^") != head:
        return first
    # A branch that was reset to the target is in its history too.
    return head if repository.contains(head, own) else None
