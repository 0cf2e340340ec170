"""Where an attempt starts: which branch, from which commit, and what is merged into it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from attrs import frozen

from mesh.core.branches import ID_CHARACTERS, branch_of, prefix_of
from mesh.core.errors import Unavailable
from mesh.runs.outcomes import Outcome, Report
from mesh.worker.git.attempts import revert, stack
from mesh.worker.git.attempts.checkout import WORKED, target_reference
from mesh.worker.git.attempts.pull_branch import since_replaced
from mesh.worker.git.branches.change import Change, bases_of, tips_of
from mesh.worker.git.branches.task_branch import CONTINUED, Addition, TaskBranch, one_line
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.latest_tip import fetch_for_agent
from mesh.worker.git.remotes.remote import VIA_MESH, Remote
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.protocols import Abort, Assignment

if TYPE_CHECKING:
    from mesh.features.landing.changes import Prerequisite, StartingPoint
    from mesh.features.landing.pull_requests import PullRequestRecord


@frozen
class Start:
    """
    How to set up a task's worktree.

    Attributes:
        additions: What to bring into *commit*, in order.
        foreign: The commits whose history is not the task's work.
        earlier: The work of an earlier attempt, if it is continued.
    """

    branch: TaskBranch
    commit: str
    additions: list[Addition]
    foreign: list[str]
    earlier: str | None = None


def plan_start(
    worktree: Worktree, remote: Remote | None, assignment: Assignment, starting_point: StartingPoint
) -> Start:
    """
    Fetch the commits that a task builds on, and choose its git branch and start commit.

    Raises Unavailable if the commit of one of its dependencies is missing.
    """
    repository = worktree.repository
    client = assignment.client
    task = assignment.task
    if awaited := starting_point["waits_for"]:
        raise Unavailable(f"it builds on {awaited}, which is neither done nor about to land")
    prerequisites = starting_point["prerequisites"]
    fetched = None
    if remote is None:
        origin = repository.head()
    else:
        try:
            origin = fetch_for_agent(remote, client)
            fetched = remote
        except Unavailable:
            origin = remote.known_tip()
        else:
            # The server's branch has these, even if a person has rewritten their commits.
            prerequisites = [
                other
                for other in prerequisites
                if remote.via == VIA_MESH
                or not (
                    other["landed_on"] == remote.branch or _is_waived(remote, assignment, other)
                )
            ]
    for prerequisite in prerequisites:
        _obtain(repository, remote, assignment, prerequisite)
    named = (
        starting_point["branch"] if repository.is_branch_name(starting_point["branch"]) else None
    )
    name = _branch_name(worktree, remote, assignment, named)
    branch = TaskBranch(worktree, name, task["title"], target=origin if remote else None)
    branch.recover()
    earlier = _earlier_work(branch, remote, assignment, starting_point, named)
    if earlier is not None and (repository.contains(origin, earlier) or _is_undone(starting_point)):
        earlier = None
    if earlier is None and (original := starting_point.get("original")):
        earlier = revert.remake(fetched, origin, original, task["title"])
    if remote is not None:
        starting_point = {**starting_point, "prerequisites": prerequisites}
        plan = _in_stack if starting_point.get("place") else _on_target
        return plan(branch, remote, origin, earlier, starting_point)
    return _local(branch, task["id"], origin, earlier, starting_point)


def _local(
    branch: TaskBranch, task: str, origin: str, earlier: str | None, starting_point: StartingPoint
) -> Start:
    """Plan the start of a task whose commits stay in this clone, whose HEAD is *origin*."""
    recorded = starting_point["change"]
    prerequisites = starting_point["prerequisites"]
    foreign = [origin, *(other["commit"] for other in prerequisites)]
    if recorded is not None:
        foreign += recorded["bases"]
    elif earlier is not None and not branch.name.startswith(prefix_of(task)):
        foreign.append(earlier)  # What the user's branch had before is not this task's work.
    return Start(branch, earlier or origin, list(map(_merge_of, prerequisites)), foreign, earlier)


def _is_undone(starting_point: StartingPoint) -> bool:
    """Whether all of the task's work so far has been reverted, so that none may be continued."""
    reverted = starting_point.get("reverted")
    change = starting_point["change"]
    return bool(reverted and change and change["commit"] == reverted["delivered"])


def _is_waived(remote: Remote, assignment: Assignment, other: Prerequisite) -> bool:
    """
    Return whether a person has let the task start without a commit that no worker fetches.

    Raises Abort with the question if nobody has answered it yet.
    """
    if other["landed_on"] is None or remote.repository.has(other["commit"]):
        return False
    question = (
        f"Its prerequisite {other['short']} was merged into {other['landed_on']}, not into "
        f"{remote.branch}. Bring that change to {remote.branch} if this task needs it, and answer."
    )
    asked = assignment.client.call("brief", {"node": assignment.task["id"]})["questions"]
    if not any(it["text"] == question and it["answer"] for it in asked):
        raise Abort(Report(Outcome.NEEDS_ANSWER, question))
    return True


def _obtain(
    repository: Repository, remote: Remote | None, assignment: Assignment, other: Prerequisite
) -> None:
    commit = other["commit"]
    if not (
        remote.obtain(assignment.client, other["id"], commit) if remote else repository.has(commit)
    ):
        raise Unavailable(
            f"commit {commit[:12]} of the dependency {other['short']} is not in {repository.top}",
            hint=f"fetch it from the machine of {other['by']}; workers with --land "
            "exchange commits by themselves",
        )


def _merge_of(other: Prerequisite) -> Addition:
    return Addition(
        other["commit"], one_line(f"Merge prerequisite {other['short']}: {other['title']}")
    )


def _on_target(
    branch: TaskBranch, remote: Remote, tip: str, earlier: str | None, starting_point: StartingPoint
) -> Start:
    """Plan the start of a task that is to land on the target, which is at *tip*."""
    repository = branch.repository
    prerequisites = starting_point["prerequisites"]
    bases = [
        other
        for other in prerequisites
        if other["is_stacked"] or other["landed_on"] == remote.branch
    ]
    foreign = [tip, *(other["commit"] for other in bases)]
    record = starting_point.get("pull_request")
    head = _pull_request_head(remote, record)
    additions = [Addition(tip, f"Merge {remote.branch}")]
    if record is not None and head is not None and head != record["own"]:
        additions.insert(0, Addition(head, "Merge the commits that were added to the pull request"))
    additions += map(_merge_of, bases)
    carried = [other for other in prerequisites if other not in bases]
    additions += _carried(repository, carried, foreign, earlier)
    if earlier is None:
        return Start(branch, tip, additions, foreign)
    if remote.via != VIA_MESH:
        repository.set_reference(f"{CONTINUED}/{branch.name}", earlier)
    if record and head and (rest := since_replaced(remote, record, head, earlier, foreign)):
        if rest.files():
            additions.append(Addition(rest, one_line(branch.title) or "Earlier work"))
        return Start(branch, head, additions, foreign, earlier)
    recorded = starting_point["change"]
    # An attempt without --land starts from the user's HEAD, and records nothing if it is killed.
    unrecorded = [repository.head()] if earlier == branch.tip() else []
    former = [
        *(recorded["bases"] if recorded else unrecorded),
        *starting_point["former_bases"],
        *tips_of(repository, target_reference(remote)),
    ]
    change = Change.measure(repository, earlier, (*foreign, *former))
    is_refused = starting_point["is_refused"]
    if change is not None and change.base == earlier:
        return Start(branch, tip, additions, foreign)
    if change is None or (change.rests_on(foreign) and not is_refused):
        return Start(branch, earlier, additions, foreign, earlier)
    replay = Addition(change, one_line(branch.title) or "Earlier work", is_committed=not is_refused)
    return Start(branch, tip, [*additions, replay], foreign, earlier)


def _in_stack(
    branch: TaskBranch, remote: Remote, tip: str, earlier: str | None, point: StartingPoint
) -> Start:
    """Plan the start of a task that builds on a stacked pull request, or has one."""
    repository = branch.repository
    record = point["pull_request"]
    place = point["place"]
    assert place is not None
    base = stack.foundation(remote, tip, place["lower"])
    head = _pull_request_head(remote, record)
    if record is None or head is None or not record["is_stacked"]:
        # The foundation has their pull requests, which may be ahead of their deliveries.
        others = [other for other in point["prerequisites"] if not other["is_stacked"]]
        return _on_target(branch, remote, base, earlier, {**point, "prerequisites": others})
    floors = bases_of(repository, head, [*place["floors"], base])
    title = one_line(branch.title)
    if earlier is not None:
        repository.set_reference(f"{CONTINUED}/{branch.name}", earlier)
    former = [*(point["change"]["bases"] if point["change"] else ()), *point["former_bases"]]
    is_in_head = earlier in {None, record["delivered"]} or repository.contains(head, earlier or "")
    change = None if is_in_head else Change.measure(repository, earlier or "", [base, *former])
    if change is None:
        start = stack.absorbing(repository, base, floors)
        return Start(branch, start, [Addition(head, "Merge the pull request")], [base], earlier)
    # That work has the pull request as it was then, so only the later changes to it are added.
    seen = stack.heads_in(remote, record, head, change.commit, [base, *floors, *change.bases])
    seen = seen or [it for it in [record["own"]] if it and repository.has(it)] or [head]
    is_committed = not (point["is_refused"] and seen == [head])
    additions = [
        Addition(change, title or "Earlier work", is_committed),
        Addition(stack.absorbing(repository, head, seen), "Merge the pull request"),
    ]
    return Start(branch, stack.absorbing(repository, base, seen), additions, [base], earlier)


def _pull_request_head(remote: Remote, record: PullRequestRecord | None) -> str | None:
    if record is None or not remote.repository.is_branch_name(record["branch"]):
        return None
    return remote.repository.resolve(f"refs/remotes/{remote.via}/{record['branch']}")


def _carried(
    repository: Repository, others: list[Prerequisite], foreign: list[str], earlier: str | None
) -> Iterator[Addition]:
    """
    Yield the work of completed prerequisites that will not land on the target by themselves.

    It becomes part of the task's change. Their bases do not: those may be the user's own commits.
    """
    known = list(foreign)
    for other in reversed(others):
        merge = _merge_of(other)
        change = Change.measure(repository, other["commit"], other["bases"])
        if change is None or change.rests_on(known):
            known.append(other["commit"])
            yield merge
            continue
        mark = f"Replayed from {change.commit}."
        search = ("rev-list", "--max-count=1", "--fixed-strings", f"--grep={mark}")
        if earlier is None or not repository.git(*search, earlier, "--not", *foreign, "--"):
            yield Addition(change, f"{merge.message}\n\n{mark}")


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
    repository = branch.repository
    task = assignment.task["id"]
    candidates = [branch.tip()]
    if named is not None:
        # Anyone who can edit the task can name a branch, so only a published one may be landed.
        places = ("heads", "remotes/*") if remote is None else (f"remotes/{remote.via}",)
        found = repository.references(*(f"refs/{place}/{named}" for place in places))
        candidates += [commit for name, commit in found.items() if name.endswith(f"/{named}")]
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
