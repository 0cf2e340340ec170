"""One attempt in a task's worktree: its checkpoints, and the commit that ends it."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from attrs import define, evolve, field

from mesh.core.branches import ID_CHARACTERS
from mesh.core.errors import MeshError
from mesh.operations.arguments import ITEMS_MAX
from mesh.runs.outcomes import Call, Outcome, Report
from mesh.worker import machine
from mesh.worker.git.attempts.checkpoints import Checkpoints
from mesh.worker.git.branches import completeness, conflicts, evidence
from mesh.worker.git.branches.change import Change, bases_of, below, tips_of
from mesh.worker.git.branches.task_branch import TaskBranch
from mesh.worker.git.branches.touched_tests import touched_tests
from mesh.worker.git.clones.process import GitError, valid_unicode
from mesh.worker.git.remotes import publishing
from mesh.worker.git.remotes.remote import Remote
from mesh.worker.git.worktrees import local_files
from mesh.worker.git.worktrees.worktree import name_files
from mesh.worker.protocols import Assignment
from mesh.worker.services import Services

#: `WORKED/TASK` is the commit that this clone last recorded on a task, or else started it from.
WORKED: Final = "refs/mesh/worked"
_NOTES_CHARACTERS_MAX: Final = 3_000
#: The outcomes that a machine in trouble cannot be trusted with.
_JUDGED: Final = (Outcome.DONE, Outcome.TASK_FAILED)


def target_reference(remote: Remote) -> str:
    """Return the remote-tracking ref of the target."""
    return f"refs/remotes/{remote.via}/{remote.branch}"


@define
class GitCheckout:
    """
    The git worktree in which one attempt at a task runs; implements `Checkout`.

    Attributes:
        start: The task's change when the attempt started.
        briefing: Notes on the worktree's state, for the agent's prompt.
        conflicts: The files that had conflicts when the attempt started.
        check: Returns the report of finished work as it stands after any check before delivery.
        tests: The patterns of the project's test files.
        resources: Holds the task's lock until the attempt has finished.
    """

    assignment: Assignment
    branch: TaskBranch
    start: Change
    identity: str | None
    remote: Remote | None
    briefing: str
    conflicts: list[str]
    check: Callable[[Change, Report], Report] = lambda _, report: report
    resources: ExitStack = field(factory=ExitStack)
    services: Services = field(factory=Services, kw_only=True)
    tests: tuple[str, ...] = field(default=(), kw_only=True)
    _mutex: threading.Lock = field(init=False)
    _is_finished: bool = False
    _checkpoints: Checkpoints = field(factory=Checkpoints)
    _reported: str = ""

    def __attrs_post_init__(self) -> None:
        self._mutex = self.assignment.client.clock.lock()

    @property
    def folder(self) -> Path:
        return self.branch.worktree.folder

    @property
    def base(self) -> str:
        return self.start.base

    @property
    def environment(self) -> Mapping[str, str]:
        return {
            "MESH_TASK_BRANCH": self.branch.name,
            "MESH_TASK_BASE": self.base,
            "MESH_TASK_CONFLICTS": valid_unicode("\n".join(self.conflicts[:ITEMS_MAX])),
            "GIT_CEILING_DIRECTORIES": str(self.folder.parent),
            **local_files.environment(self.branch.worktree),
        }

    def checkpoint(self) -> None:
        """Upload a snapshot commit of the worktree, so another machine can resume the task."""
        with self._mutex:
            if self.remote is None or self._is_finished:
                return
            try:
                client = self.assignment.client
                remote = self.remote
                if commit := self._checkpoints.publish(
                    remote, client, self._task, self.branch, self.base
                ):
                    client.call("change_record", self._record(self._change(commit), ""))
            except MeshError as error:
                self._report("no checkpoint", error)

    def finish(self, report: Report) -> Report:
        with self._mutex, self.resources:
            self._is_finished = True
            try:
                return self._finish(report)
            except (GitError, machine.MachineTrouble, OSError) as error:
                # The next attempt on this machine commits what is in the folder.
                text = f"the work could not be committed and stays in {self.folder}: {error}"
                if machine.is_trouble(error) and report.outcome in _JUDGED:
                    return evolve(machine.trouble(text), records=report.records)
                outcome = (
                    Outcome.WORKER_FAILED if report.outcome is Outcome.DONE else report.outcome
                )
                return evolve(report, outcome=outcome, text=text)

    def _finish(self, report: Report) -> Report:
        branch = self.branch
        repository = self.branch.repository
        change = self._commit()
        commit = change.commit
        files = change.files()
        if report.outcome is Outcome.DONE:
            if problems := self._problems(change):
                report = evolve(report, outcome=Outcome.TASK_FAILED, text="\n".join(problems))
            elif not files:
                branch.notes.append("No changes.")
                is_repair = self.assignment.repaired_branch
                report = self.check(change, report) if is_repair else report
        branch.close()
        found: dict[str, object] = {}
        if self.remote is not None and commit != self.base:
            self._publish(self.remote, commit)
            if report.outcome is Outcome.DONE and files:
                report = self.check(change, report)
                found["failed_check"] = report.outcome is Outcome.TASK_FAILED or None
            if report.outcome is Outcome.DONE and files:
                uploads, found["patch"] = evidence.patch_uploads(
                    repository, self.assignment.client, self._task, change.base, commit
                )
                report = evolve(report, records=(*uploads, *report.records))
                if touched_tests(repository, change.base, commit, self.tests).existing:
                    found["tests"] = list(self.tests)
        notes = "\n".join(branch.notes)
        for note in branch.notes:
            self.assignment.client.echo(f"{self.assignment.task['short']}: {note}")
        record = Call("change_record", self._record(change, notes) | found)
        if report.outcome is Outcome.DONE:
            report = evolve(report, text="\n\n".join(filter(None, (report.text.rstrip(), notes))))
        listed = [valid_unicode(name) for name in files] if len(files) <= ITEMS_MAX else None
        return evolve(
            report,
            done_arguments={**report.done_arguments, "commit": commit, "files": listed},
            # After a takeover the record belongs to the new attempt.
            records=report.records if report.outcome is Outcome.LOST else (*report.records, record),
        )

    def _commit(self) -> Change:
        change = self._change(self.branch.commit(self.base))
        copied = change.copied_bases(self.start) if self.remote is not None else []
        if copied and self.branch.worktree.is_usable():
            return self._change(self.branch.rejoin(copied))
        return change

    def _change(self, commit: str) -> Change:
        """Measure *commit*, into which the command may have merged newer work of others."""
        repository = self.branch.repository
        start = self.start
        if self.remote is None:
            foreign = list(filter(None, map(repository.resolve, ("HEAD", "@{upstream}"))))
        else:
            foreign = tips_of(repository, target_reference(self.remote))
        bases = bases_of(repository, commit, (*start.bases, *foreign))
        if bases != start.bases:
            # The task's own commits stay its change even if the command has pushed them.
            own = repository.git("rev-list", start.commit, "--not", *start.bases, "--").split()
            made = self.branch.worktree.commits_made().union(own)
            bases = bases_of(repository, commit, (*start.bases, *below(repository, bases, made)))
        return start.continued(commit, bases)

    def _problems(self, change: Change) -> list[str]:
        """Return why the work is not finished, although the command says so."""
        branch = self.branch
        worktree = self.branch.worktree
        if branch.stranded:
            return [branch.stranded]
        problems = []
        if marked := conflicts.marked_in(change):
            problems.append(f"conflict markers are left in {name_files(marked)}")
        recorded = conflicts.recorded(branch.repository, change.commit)
        if unmerged := [path for path in recorded if path not in marked]:
            problems.append(
                f"a conflict is unresolved in {name_files(unmerged)}; choose the content, then "
                "run `git add` or `git rm`"
            )
        if undone := change.undone_since(self.start):
            problems.append(
                f"the work undoes newer commits of others in {name_files(undone)}, as after "
                f"`git reset --soft`; unless that is intended, restore these files from commit "
                f"{change.base[:12]}"
            )
        if self.remote is not None and worktree.is_usable() and branch.opening is not None:
            problems += completeness.gaps(
                worktree, change, branch.status(), branch.opening.modified
            )
        return problems

    def _publish(self, remote: Remote, commit: str) -> None:
        """Send the task's *commit* to *remote*; if that fails, mark it to be sent later."""
        try:
            publishing.publish(remote, self.assignment.client, self._task, self.branch.name, commit)
        except MeshError as error:
            self._report("not published yet", error)

    def _record(self, change: Change, notes: str) -> dict[str, Any]:
        """
        Return the arguments of the operation that records *change* on the task.

        A local git ref also notes that this clone made the commit.
        """
        worked = f"{WORKED}/{self._task[:ID_CHARACTERS]}"
        self.branch.repository.set_reference(worked, change.commit)
        return {
            "node": self._task,
            "repository": self.identity,
            "base": change.base,
            "bases": list(change.bases) if len(change.bases) > 1 else None,
            "commit": change.commit,
            "notes": notes[:_NOTES_CHARACTERS_MAX] or None,
        }

    @property
    def _task(self) -> str:
        return self.assignment.task["id"]

    def _report(self, what: str, error: MeshError) -> None:
        if self._reported != what:
            self._reported = what
            self.assignment.client.echo(f"{self.assignment.task['short']}: {what}: {error.message}")
