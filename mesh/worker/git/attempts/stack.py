"""
The git side of a stack of pull requests.

A pull request's *floors* are the commits of the one below on which it rests. A squash, a rebase or
a force push takes them out of the history below. Git would then take their changes for the upper
pull request's own, and find conflicts or bring removed work back. So each merge here first gives
its other side the floors as parents, which makes them the merge base.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from functools import cache
from typing import TYPE_CHECKING, Final

from attrs import evolve

from mesh.core.errors import Unavailable
from mesh.worker.git.branches.change import bases_of, tips_of
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.remote import Remote
from mesh.worker.git.worktrees.preparation import throwaway
from mesh.worker.git.worktrees.worktree import Worktree, name_files

if TYPE_CHECKING:
    from mesh.features.landing.pull_request_stacks import Lower
    from mesh.features.landing.pull_requests import PullRequestRecord

#: The trailer of a commit that only follows the target, and so need not travel up the stack.
FOLLOWS_TARGET: Final = "Mesh-Follows: target"
#: Commits that are searched for a fix. More are taken to have one.
_SEARCHED_MAX: Final = 100

#: Returns a merge of its second commit onto its first, or the files that conflict.
Merge = Callable[[str, str], str | list[str]]


def holds_all(repository: Repository, commit: str, others: Iterable[str]) -> bool:
    """Return whether all of *others* are in the history of *commit*."""
    return not repository.git("rev-list", "--max-count=1", *others, "--not", commit, "--")


def absorbing(repository: Repository, commit: str, others: Iterable[str]) -> str:
    """Return a commit with the files of *commit*, into which git takes *others* to be merged."""
    lost = [other for other in dict.fromkeys(others) if not repository.contains(commit, other)]
    if not lost:
        return commit
    return repository.commit_tree(f"{commit}^{{tree}}", [commit, *lost], "Replace earlier work\n")


def joined(
    repository: Repository, merge: Merge, onto: str, head: str, floors: Sequence[str]
) -> str | list[str]:
    """Return a commit that adds to *onto* what *head* adds to *floors*, or the conflicts."""
    if repository.contains(head, onto):
        return head
    return merge(absorbing(repository, onto, bases_of(repository, head, floors)), head)


def has_fix(repository: Repository, old: str, new: str, tip: str) -> bool:
    """Return whether a branch that went from *old* to *new* has done more than follow *tip*."""
    git = repository.git
    walk = ("--first-parent", f"--max-count={_SEARCHED_MAX}")
    listed = git(
        "log", *walk, "--no-show-signature", "-z", "--format=%H %P%n%B", new, "--not", old, tip
    )
    commits = [entry.split("\n") for entry in listed.split("\0") if entry]
    for line, *message in commits:
        commit, *parents = line.split()
        if FOLLOWS_TARGET not in message and (
            len(parents) != 2
            or not repository.contains(tip, parents[1])
            or git("diff-tree", "--cc", "--no-commit-id", commit)
        ):
            return True
    # Without any commit, some may have been dropped.
    return len(commits) == _SEARCHED_MAX or not (commits or repository.contains(new, old))


def heads_in(
    remote: Remote, record: PullRequestRecord, head: str, commit: str, foreign: Sequence[str]
) -> list[str]:
    """Return the latest states of a pull request, which is now at *head*, that *commit* has."""
    repository = remote.repository
    fetched = tips_of(repository, f"refs/remotes/{remote.via}/{record['branch']}")
    states = filter(None, (head, record["head"], record["pushed"], record["own"], *fetched))
    shared = bases_of(repository, commit, states)
    return [it for it in shared if bases_of(repository, it, foreign) != (it,)]


def head_of(remote: Remote, lower: Lower) -> str | None:
    """Return the latest commit of the work below a task that this clone has."""
    repository = remote.repository
    branch = lower["branch"]
    is_open = lower["number"] and repository.is_branch_name(branch)
    head = repository.resolve(f"refs/remotes/{remote.via}/{branch}") if is_open else None
    return head or (lower["commit"] if repository.has(lower["commit"]) else None)


def foundation(remote: Remote, tip: str, lower: Sequence[Lower]) -> str:
    """Return a commit with *tip* and the work in *lower*, for a task to start on."""
    repository = remote.repository
    heads = []
    for work in lower:
        if (head := head_of(remote, work)) is None:
            raise Unavailable(f"the work of {work['short']}, which it builds on, has not arrived")
        heads.append(head)
    if not heads or holds_all(repository, heads[-1], [tip, *heads]):
        return heads[-1] if heads else tip
    with ExitStack() as resources:
        git = repository.git.using(GIT_LFS_SKIP_SMUDGE="1")
        scratch: Callable[[], Worktree] = cache(
            lambda: resources.enter_context(throwaway(evolve(repository, git=git), tip))
        )

        def merge(onto: str, head: str) -> str | list[str]:
            scratch().switch(onto)
            options = ("--no-ff", "--commit", "--no-squash", "--no-gpg-sign")
            return scratch().merge(head, "Merge", *options) or scratch().head()

        onto = tip
        for work, head in zip(lower, heads, strict=True):
            if isinstance(both := joined(repository, merge, onto, head, work["floors"]), list):
                raise Unavailable(
                    f"it builds on {work['short']}, which has a conflict in {name_files(both)}"
                )
            onto = both
    parents = repository.git("merge-base", "--independent", tip, *heads).split()
    return repository.commit_tree(f"{onto}^{{tree}}", parents, "Merge the stack below\n")
