"""
The commit that takes a landing back.

It is made on the landing itself, where nothing can conflict. Merging it into the target is then the
three-way merge that `git revert` would make, so the queue finds any conflict as for other work.
"""

from __future__ import annotations

from collections import Counter
from itertools import takewhile
from typing import TYPE_CHECKING, Final

from mesh.core.errors import Precondition, Unavailable
from mesh.worker.git.branches.change import AUTHORSHIP, Change
from mesh.worker.git.branches.task_branch import one_line
from mesh.worker.git.branches.trailers import find_landing, landed_task
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.remote import Remote
from mesh.worker.git.remotes.server import ServerRemote

if TYPE_CHECKING:
    from mesh.features.landing.changes import StartingPoint
    from mesh.features.landing.revert_records import Original

_IDENTITY: Final = f"--format=%H {AUTHORSHIP}"


class CannotRevert(Precondition):
    """It cannot be told what a landing has added to the target."""


def landed_change(remote: Remote, tip: str, original: Original) -> Change:
    """Return what a landing added to the history of *tip*, by whatever method it was merged."""
    repository = remote.repository
    commit = original["commit"]
    head = original["merged"]
    if not (repository.has(commit) and repository.contains(tip, commit)):
        # A commit that was rewritten may have kept its trailer.
        if (found := find_landing(repository, tip, original["key"])) is None:
            raise CannotRevert(f"commit {commit[:12]} is no longer on {remote.branch}")
        return _since_parent(repository, found[0], found[0])
    if landed_task(repository, commit) == original["task"]:
        return _since_parent(repository, commit, commit)
    number = original["pull_request"]
    if number is None or commit == head:
        return _fast_forwarded(repository, original)
    if repository.resolve(f"{commit}^2"):
        return _since_parent(repository, commit, commit)
    if not repository.has(head) and isinstance(remote, ServerRemote):
        remote.link.fetch_pull(number)
    if not repository.has(head):
        raise CannotRevert(
            f"the commits of pull request #{number} are gone, so it is unknown whether "
            f"{commit[:12]} has all of them"
        )
    return _since_parent(repository, *_copies(repository, tip, original))


def _since_parent(repository: Repository, first: str, last: str) -> Change:
    base = repository.git("rev-parse", f"{first}^")
    return Change(repository, last, (base,), base)


def _copies(repository: Repository, tip: str, original: Original) -> tuple[str, str]:
    """Return the first and last of the commits that a squash or a rebase has put on the target."""

    def listed(*walk: str) -> list[tuple[str, str]]:
        lines = repository.git("log", "--no-show-signature", "--ignore-missing", _IDENTITY, *walk)
        return [line.partition(" ")[::2] for line in lines.split("\n") if line]

    commit = original["commit"]
    others = ("--not", commit, *original["bases"], "--")
    own = Counter(identity for _, identity in listed("--no-merges", original["merged"], *others))

    def is_copy(entry: tuple[str, str]) -> bool:
        own[entry[1]] -= 1
        return own[entry[1]] >= 0

    before = listed("--first-parent", f"--max-count={own.total() + 1}", commit, "--")
    if not (earlier := list(takewhile(is_copy, before))):
        return commit, commit
    # Of commits that a person has picked, the recorded one need not be the last.
    after = listed("--first-parent", "--ancestry-path", "--reverse", f"{commit}..{tip}", "--")
    return earlier[-1][0], [earlier[0], *takewhile(is_copy, after)][-1][0]


def _fast_forwarded(repository: Repository, original: Original) -> Change:
    """Return the change of commits that are on the target themselves, with no merge of theirs."""
    head = original["merged"]
    foreign = list(original["bases"])
    if not repository.has(head):
        raise CannotRevert(f"commit {head[:12]} is no longer on the target")
    if foreign and head != original["delivered"]:
        # People have added to the branch. What they merged is not the task's, unless it has the
        # task's first commit.
        walk = ("--ignore-missing", "--first-parent", "--parents", head, "--not", *foreign, "--")
        rows = [line.split() for line in repository.git("rev-list", *walk).splitlines()]
        merged = (parent for row in rows for parent in row[2:])
        foreign += [other for other in merged if not repository.contains(other, rows[-1][0])]
    if (change := Change.measure(repository, head, foreign)) is None or change.base == head:
        raise CannotRevert(f"it is unknown on which commit {head[:12]} was started")
    return change


def reverse(landed: Change, title: str, summary: str) -> Change:
    """Return the change that undoes *landed*, as one commit on top of it."""
    repository = landed.repository
    message = f"{one_line(title)}\n\n{summary}\n"
    commit = repository.commit_tree(
        f"{landed.base}^{{tree}}", [landed.commit], message, must_sign=True
    )
    return Change(repository, commit, (landed.commit,), landed.commit)


def remake(fetched: Remote | None, tip: str, original: Original, title: str) -> str:
    """
    Return a new first commit for a returned revert, whose own commit this clone cannot get.

    Without one, its agent would have nothing to finish, and the change would stay on the target.
    Raises Unavailable unless the target was just *fetched* and has the landing.
    """
    if fetched is None:
        raise Unavailable(
            "the revert's commit is not here",
            hint="it needs a worker with --land that can fetch the target",
        )
    try:
        landed = landed_change(fetched, tip, original)
    except CannotRevert as error:
        raise Unavailable(f"the revert's commit is not here, and {error.message}") from error
    return reverse(landed, title, summary_of(original)).commit


def summary_of(original: Original) -> str:
    text = f"This reverts commit {original['commit']}, which landed task {original['task'][:8]}."
    reason = " ".join("".join(c if c.isprintable() else " " for c in original["reason"]).split())
    return f"{text}\n\nThe reason: {reason}" if reason else text


def briefing(starting_point: StartingPoint) -> str:
    """Return what the agent of a reverted task must know about its folder."""
    if not (reverted := starting_point.get("reverted")):
        return ""
    commits = " ".join(reversed([reverted["commit"], *reverted.get("after", ())]))
    return (
        f"What this task landed earlier was reverted in commit {reverted['commit'][:12]}, so the "
        "target lacks it, and merging the old commits brings nothing back. To build on that work, "
        f"run `git revert --no-commit -m 1 {commits}`."
    )
