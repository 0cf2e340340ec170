"""The checkout of a goal: the target for its planner, and the combined work for its judge."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from attrs import evolve, frozen

from mesh.core.errors import Unavailable
from mesh.runs.outcomes import Outcome, Report
from mesh.worker.agents.judging import Judge, judging_prompt
from mesh.worker.agents.models import Purpose, Role
from mesh.worker.agents.planning import Breakdown, planning_prompt
from mesh.worker.agents.prompt import fenced
from mesh.worker.agents.reading import (
    OUTAGE_NOTE,
    ReadingCheckout,
    folder_notes,
    remove_checkouts,
    repository_at,
)
from mesh.worker.git.attempts.workspace import GitWorkspace
from mesh.worker.git.clones.process import GitError
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.latest_tip import fetch_for_agent
from mesh.worker.git.remotes.remote import VIA_MESH, Remote
from mesh.worker.git.worktrees.environments import Use
from mesh.worker.git.worktrees.preparation import prepare, throwaway
from mesh.worker.git.worktrees.worktree import Worktree
from mesh.worker.plain import brief_of
from mesh.worker.protocols import Abort, Assignment, Checkout, Client, Workspace
from mesh.worker.services import Services
from mesh.worker.shell import mask

if TYPE_CHECKING:
    from mesh.features.tasks.goals.judgement import EndedSubtask

#: How long a worker passes over a goal whose work it cannot get. A guess.
_SKIP_S: Final = 60.0
_OUTPUT_CHARACTERS_MAX: Final = 1_500


def goal_prompt(task: Mapping[str, Any], brief: Mapping[str, Any], notes: str = "") -> str:
    is_judge = brief["planning"].get("judging")
    return (judging_prompt if is_judge else planning_prompt)(task, brief, notes)


def _flags(client: Client, subtask: EndedSubtask) -> list[str]:
    """Return what is unusual about a subtask's landing, such as changed tests."""
    shown: Mapping[str, Any] = (
        client.call("show", {"node": subtask["id"]}) if subtask["landed_on"] else {}
    )
    return [flag["message"] for flag in shown.get("flags", ())]


@frozen
class GoalWorkspace:
    """
    Gives a goal a throwaway checkout, and leaves other tasks to *others*; implements `Workspace`.

    The checkout is of the target if *others* has one, and otherwise of `HEAD` in *folder*.
    """

    others: Workspace
    folder: Path

    @property
    def task_filter(self) -> Mapping[str, Any]:
        return self.others.task_filter

    @property
    def begin_arguments(self) -> Mapping[str, Any]:
        return self.others.begin_arguments

    @property
    def _remote(self) -> Remote | None:
        return self.others.remote if isinstance(self.others, GitWorkspace) else None

    @property
    def _services(self) -> Services:
        if not isinstance(self.others, GitWorkspace):
            return Services()
        return evolve(self.others.shell.services, may_fail=True)

    def tidy(self, client: Client) -> None:
        self.others.tidy(client)
        remove_checkouts(self.folder)

    def prepare(self, assignment: Assignment) -> Checkout:
        task: Mapping[str, Any] = assignment.task
        client = assignment.client
        if task["fields"].get("breakdown") is not True:
            return self.others.prepare(assignment)
        brief = brief_of(assignment)
        repository = repository_at(self.folder)

        def job(*notes: str) -> Breakdown:
            return Breakdown(
                goal_prompt(task, brief, "\n".join((*notes, *self._check()))),
                lambda text: client.call("breakdown_check", {"node": task["id"], "subtasks": text}),
            )

        judging = brief["planning"] and brief["planning"].get("judging")
        purpose = Purpose(task["id"], Role.JUDGE if judging else Role.PLAN)
        try:
            commit, is_fresh = self._tip(repository, client)
            if not judging:
                return ReadingCheckout.open(
                    job(folder_notes(commit, self.folder)), purpose, repository, commit
                )
            work = judging["subtasks"]
            brief = {**brief, "flags": {it["id"]: _flags(client, it) for it in work}}
            missing = list(self._missing(client, repository, commit, work, is_fresh=is_fresh))
            if repository is None or commit is None:
                judge = Judge(job(folder_notes(None, self.folder)), judging, None)
                return ReadingCheckout.open(judge, purpose, None, None)
            with ExitStack() as resources:
                worktree = resources.enter_context(throwaway(repository, commit, purpose.key))
                notes = [folder_notes(commit, self.folder), *self._combine(worktree, missing)]
                notes += self._set_up(worktree)
                judge = Judge(job(*notes), judging, commit)
                return ReadingCheckout(
                    worktree.folder, judge, purpose, resources.pop_all(), services=self._services
                )
        except Unavailable as error:
            report = Report(Outcome.DEFERRED, error.message, retry_after_s=0, skip_s=_SKIP_S)
            raise Abort(report) from error
        except GitError as error:
            raise Abort(Report(Outcome.WORKER_FAILED, error.message)) from error

    def _check(self) -> Iterator[str]:
        if isinstance(tasks := self.others, GitWorkspace) and tasks.check and tasks.remote:
            yield f"A subtask lands only if the project's check passes: `{mask(tasks.check)}`."

    def _tip(self, repository: Repository | None, client: Client) -> tuple[str | None, bool]:
        """Return the commit to check out, and whether a git server has just confirmed it."""
        if repository is None or self._remote is None:
            return repository.resolve("HEAD") if repository else None, False
        try:
            return fetch_for_agent(self._remote, client), self._remote.via != VIA_MESH
        except Unavailable:
            return self._remote.known_tip(), False

    def _missing(
        self,
        client: Client,
        repository: Repository | None,
        tip: str | None,
        subtasks: list[EndedSubtask],
        *,
        is_fresh: bool,
    ) -> Iterator[tuple[str, str]]:
        """
        Fetch the work that *tip* lacks, and yield each subtask's short id with its commit.

        Raises Unavailable if any cannot be had, since a verdict would then miss that work.
        """
        remote = self._remote
        for task in subtasks:
            # The server's branch has what landed on it, even if a person has rewritten the commits.
            is_on_target = is_fresh and remote is not None and task["landed_on"] == remote.branch
            if (commit := task["commit"]) is None or is_on_target:
                continue
            is_here = repository is not None and repository.has(commit)
            if not is_here and not (remote and remote.obtain(client, task["id"], commit)):
                raise Unavailable(
                    f"cannot judge it without commit {commit[:12]} of its subtask {task['short']}"
                )
            if repository is not None and tip is not None and not repository.contains(tip, commit):
                yield task["short"], commit

    def _combine(self, worktree: Worktree, missing: list[tuple[str, str]]) -> Iterator[str]:
        """Merge the work that the checkout lacks, and tell the judge where the work is."""
        for short, commit in missing:
            if worktree.merge(commit, f"Merge {short}"):
                worktree.git("merge", "--abort")
                yield f"The work of {short} conflicts with the rest; it is in commit {commit}."
            else:
                yield f"The work of {short} has been merged into it."
        if not isinstance(self.others, GitWorkspace):
            yield f"Work that was not committed is only in {self.folder}; do not change it there."

    def _set_up(self, worktree: Worktree) -> Iterator[str]:
        if not isinstance(tasks := self.others, GitWorkspace):
            return
        if (failure := prepare(worktree, tasks.shell, tasks.setup, Use.READER)) is not None:
            output = fenced(failure.output[-_OUTPUT_CHARACTERS_MAX:])
            yield f"Setting it up with `{mask(failure.command)}` failed:\n\n{output}\n{OUTAGE_NOTE}"
        elif tasks.setup:
            yield f"It has been set up with `{mask(tasks.setup)}`."
