"""Where an attempt starts: which branch, from which commit, and what is merged into it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from attrs import frozen

from mesh.core.errors import Unavailable
from mesh.worker.git.checkout import WORKED
from mesh.worker.git.remote import VIA_MESH, Remote
from mesh.worker.git.task_branch import ID_CHARACTERS, TaskBranch, branch_of, prefix_of
from mesh.worker.git.worktree import Worktree
from mesh.worker.protocols import Assignment

if TYPE_CHECKING:
    from mesh.features.landing.changes import StartingPoint


@frozen
class Start:
    """
    How to set up a task's git worktree: its branch, start commit and commits to merge in.

    Attributes:
        merges: The target branch's tip and the dependencies' commits, each with a description.
        base: The commit against which the task's change is diffed; None for HEAD after *merges*.
        is_continued: Whether *commit* contains the work of an earlier attempt.
    """

    branch: TaskBranch
    commit: str
    merges: dict[str, str]
    base: str | None
    is_continued: bool


def plan_start(
    worktree: Worktree, remote: Remote | None, assignment: Assignment, starting_point: StartingPoint
) -> Start:
    """
    Fetch the commits that a task builds on, and choose its git branch and start commit.

    Raises Unavailable if the commit of one of its dependencies is missing.
    """
    repository, client, task = worktree.repository, assignment.client, assignment.task
    merges: dict[str, str] = {}
    is_current = False
    if remote is None:
        origin = repository.head()
    else:
        try:
            origin, is_current = remote.fetch(client), remote.via != VIA_MESH
        except Unavailable:
            origin = remote.known_tip()
        merges[origin] = remote.branch
    for prerequisite in starting_point["prerequisites"]:
        commit = prerequisite["commit"]
        if remote is not None and is_current and prerequisite["landed_on"] == remote.branch:
            continue  # The server's branch has it, even if a person has rewritten the commit.
        if not (
            remote.obtain(client, prerequisite["id"], commit) if remote else repository.has(commit)
        ):
            raise Unavailable(
                f"commit {commit[:12]} of the dependency {prerequisite['short']} is not in "
                f"{repository.top}",
                hint=f"fetch it from the machine of {prerequisite['by']}; workers with --land "
                "exchange commits by themselves",
            )
        merges[commit] = f"prerequisite {prerequisite['short']}: {prerequisite['title']}"
    named = (
        starting_point["branch"] if repository.is_branch_name(starting_point["branch"]) else None
    )
    branch = TaskBranch(worktree, _branch_name(worktree, remote, assignment, named), task["title"])
    branch.recover()
    earlier = _earlier_work(branch, remote, assignment, starting_point, named)
    base = origin if remote is not None else None
    if remote is None and earlier is not None:
        recorded = starting_point["change"] and starting_point["change"]["base"]
        base = recorded if recorded and repository.has(recorded) else None
    is_continued = earlier is not None and not repository.contains(origin, earlier)
    return Start(
        branch, earlier if earlier and is_continued else origin, merges, base, is_continued
    )


def _branch_name(
    worktree: Worktree, remote: Remote | None, assignment: Assignment, named: str | None
) -> str:
    """
    Choose the git branch to work on a task in: the one named on the task, or a generated one.

    The named branch is not used if it is checked out elsewhere, or if it is a user's own branch
    that the worker would then push to other machines.
    """
    task = assignment.task
    own = branch_of(task["id"], task["title"])
    is_own = named is not None and named.startswith(prefix_of(task["id"]))
    names = [named] if named is not None and (is_own or remote is None) else []
    for name in (*names, own):
        if worktree.repository.checkout_of(name) in {None, worktree.folder}:
            return name
    return f"{own}.{assignment.attempt}"


def _earlier_work(
    branch: TaskBranch,
    remote: Remote | None,
    assignment: Assignment,
    starting_point: StartingPoint,
    named: str | None,
) -> str | None:
    """Return the most advanced commit of the task's earlier attempts that this clone can get."""
    repository, task = branch.repository, assignment.task["id"]
    candidates = [branch.tip()]
    if named is not None:
        candidates += repository.references(
            f"refs/heads/{named}", f"refs/remotes/*/{named}"
        ).values()
    recorded = starting_point["change"] and starting_point["change"]["commit"]
    # What this clone has recorded itself is at most as new as its own branch.
    is_own = branch.tip() and recorded == repository.resolve(f"{WORKED}/{task[:ID_CHARACTERS]}")
    if recorded and not is_own:
        if remote.obtain(assignment.client, task, recorded) if remote else repository.has(recorded):
            candidates.insert(0, recorded)
        else:
            branch.notes.append(f"Commit {recorded[:12]} of an earlier attempt was not available.")
    best = None
    for commit in filter(None, candidates):
        if best is None or repository.contains(commit, best):
            best = commit
    return best
