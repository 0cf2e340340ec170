"""The workspace of `mesh work --worktree`: one worktree per attempt, and landing in between."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Any, Final

from attrs import define, field

from mesh.core.errors import MeshError, Unavailable
from mesh.worker.git import local_files
from mesh.worker.git.checkout import UNPUBLISHED, WORKED, GitCheckout
from mesh.worker.git.lander import Lander
from mesh.worker.git.process import GitError
from mesh.worker.git.remote import VIA_MESH, Remote
from mesh.worker.git.repository import Busy, Repository
from mesh.worker.git.shell import Shell
from mesh.worker.git.start import Start, plan_start
from mesh.worker.git.task_branch import ID_CHARACTERS, TaskBranch, name_files
from mesh.worker.git.worktree import Worktree, unresolved_files
from mesh.worker.protocols import Abort, Assignment, Client, Outcome, Report

if TYPE_CHECKING:
    from mesh.features.landing.changes import StartingPoint

#: How long this worker passes over a task whose commits it lacks. It doubles up to the limit.
SKIP_S: Final = 5.0
SKIP_S_MAX: Final = 300.0
#: How long `--until-empty` waits for other machines while nothing changes in the landing queue.
STALL_S: Final = 30.0


@define
class GitWorkspace:
    """
    Gives each attempt at a task its own git worktree; implements `Workspace`.

    Attributes:
        identity: The repository's root commit, if known.
        setup: A shell command that prepares each new worktree.
        lander: Merges finished tasks, with `--land`. Without it, no commit leaves the machine.
    """

    repository: Repository
    identity: str | None
    shell: Shell
    setup: str | None = None
    lander: Lander | None = None
    #: The tasks that could not be started here, and for how long each was last passed over.
    _skipped: dict[str, float] = field(factory=dict)
    _queue: list[str] = field(factory=list)
    _stall_deadline_s: float = 0.0
    _swept: str | None = None

    @property
    def task_filter(self) -> Mapping[str, Any]:
        return {"repository": self.identity}

    @property
    def remote(self) -> Remote | None:
        return None if self.lander is None else self.lander.remote

    def prepare(self, assignment: Assignment) -> GitCheckout:
        task = assignment.task["id"]
        with ExitStack() as resources:
            try:
                resources.enter_context(self.repository.lock(task[:ID_CHARACTERS], wait=False))
                checkout = self._open(assignment)
            except Unavailable as error:
                raise Abort(self._defer(task, error)) from error
            except GitError as error:
                raise Abort(Report(Outcome.WORKER_FAILED, error.message)) from error
            self._skipped.pop(task, None)
            checkout.resources = resources.pop_all()
        return checkout

    def _defer(self, task: str, error: Unavailable) -> Report:
        """
        Return a report that releases *task* to other workers, as this one cannot start it.

        The task uses up no retry, and this worker skips it for a growing interval.
        """
        if task not in self._skipped:
            self._stall_deadline_s = time.monotonic() + STALL_S
        pause_s = self._skipped[task] = min(SKIP_S_MAX, 2 * self._skipped.get(task, SKIP_S / 2))
        text = f"{error.message} — {error.hint}" if error.hint else error.message
        return Report(Outcome.DEFERRED, text, retry_after_s=0, skip_s=pause_s)

    def _open(self, assignment: Assignment) -> GitCheckout:
        task, client = assignment.task, assignment.client
        arguments: dict[str, Any] = {"node": task["id"], "repository": self.identity}
        if self.lander is not None:
            remote, check = self.lander.remote, self.lander.merger.check
            arguments |= {"target": remote.branch, "via": remote.via, "checked": check is not None}
        starting_point: StartingPoint = client.call("change_begin", arguments)
        worktree = Worktree.named(self.repository, task["id"][:ID_CHARACTERS])
        start = plan_start(worktree, self.remote, assignment, starting_point)
        branch = start.branch
        branch.open(start.commit)
        try:
            conflicts = branch.merge(start.merges)
            base = start.base or worktree.head()
            if not conflicts:
                conflicts = unresolved_files(self.repository, base, worktree.head())
            client.call("update", {"node": task["id"], "set": [["branch", branch.name]]})
            self._set_up(branch, may_fail=bool(conflicts))
        except BaseException:
            with suppress(GitError):
                branch.commit()
                branch.close()
            raise
        return GitCheckout(
            assignment,
            branch,
            base,
            self.identity,
            self.remote,
            _briefing(start, conflicts),
            conflicts,
        )

    def _set_up(self, branch: TaskBranch, *, may_fail: bool) -> None:
        """
        Prepare a task's worktree: copy agent settings, update submodules and run --setup.

        *may_fail* ignores failures, which merge conflicts can cause; the agent must still run to
        resolve them.
        """
        worktree = branch.worktree
        local_files.copy_in(worktree)
        try:
            worktree.update_submodules()
        except GitError:
            if not may_fail:
                raise
        if (
            self.setup
            and (run := self.shell.run(self.setup, worktree.folder)).has_failed
            and not may_fail
        ):
            raise GitError(f"the set-up command {run.ending}: {run.output[-1_000:].strip()}")

    # -- between tasks ---------------------------------------------------------------------------

    def between_tasks(self, client: Client) -> bool:
        lander = self.lander
        if lander is None:
            return False
        self._publish_pending(client, lander.remote)
        is_lander = lander.remote.via != VIA_MESH
        queue = lander.land_all(client) if is_lander else lander.queue(client)
        now_s, waiting = time.monotonic(), [delivery["id"] for delivery in queue]
        if waiting != self._queue:
            self._queue, self._stall_deadline_s = waiting, now_s + STALL_S
        self._delete_landed_branches(client, lander.remote)
        if any(delivery["is_held"] for delivery in queue):
            self._stall_deadline_s = now_s + STALL_S
        may_progress = set(waiting) - set(lander.obstacles) or self._skipped
        return bool(may_progress) and now_s < self._stall_deadline_s

    def _publish_pending(self, client: Client, remote: Remote) -> None:
        """Send to *remote* the task commits that could not be sent earlier, as when offline."""
        folder = f"{UNPUBLISHED}/{remote.via}/"
        for reference, commit in self.repository.references(folder).items():
            branch = reference.removeprefix(folder)
            task = branch.removeprefix("mesh/")[:ID_CHARACTERS]
            with suppress(MeshError), self.repository.lock(task, wait=False):
                if not self.repository.contains(remote.fetch(client), commit):
                    remote.publish(client, task, branch, commit)
                self.repository.git("update-ref", "-d", reference, commit)

    def _delete_landed_branches(self, client: Client, remote: Remote) -> None:
        """Delete the local branches of tasks that this clone worked on, once they are merged."""
        repository, worked = self.repository, self.repository.references(f"{WORKED}/")
        state = f"{self._queue} {worked}"
        if not worked or state == self._swept:
            return
        self._swept = state
        try:
            tip = remote.fetch(client)
        except MeshError:
            return
        for reference in repository.references("refs/heads/mesh/", merged_into=tip):
            task = reference.removeprefix("refs/heads/mesh/")[:ID_CHARACTERS]
            if f"{WORKED}/{task}" in worked:
                with (
                    suppress(Busy),
                    repository.lock(task, wait=False),
                    repository.lock("worktrees"),
                ):
                    # `git branch` refuses a branch that is checked out.
                    is_merged = repository.contains(tip, reference)
                    if is_merged and repository.git.succeeds("branch", "-D", reference[11:]):
                        repository.git("update-ref", "-d", f"{WORKED}/{task}")


def _briefing(start: Start, conflicts: list[str]) -> str:
    """Return prompt text that tells the agent about earlier work and conflicts in its worktree."""
    lines = []
    if start.is_continued:
        lines.append("This folder contains the work of an earlier attempt. Continue it.")
    if conflicts:
        lines.append(
            f"Merging newer commits left conflicts in: {name_files(conflicts)}. Resolve them "
            "first, keeping the intent of both sides, and remove the conflict markers."
        )
    return "\n".join(lines)
