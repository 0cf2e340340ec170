"""The workspace of `mesh work --worktree`: one worktree per attempt."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from attrs import define, evolve, field

from mesh.core.backoff import Backoff
from mesh.core.branches import ID_CHARACTERS
from mesh.core.errors import MeshError, Unavailable
from mesh.core.excerpts import last_lines
from mesh.runs.outcomes import Call, Outcome, Report
from mesh.worker import machine
from mesh.worker.git.attempts import revert
from mesh.worker.git.attempts.checkout import WORKED, GitCheckout, target_reference
from mesh.worker.git.attempts.start import Start, plan_start
from mesh.worker.git.branches import completeness, conflicts, leaks, leftovers, trailers
from mesh.worker.git.branches.change import Change
from mesh.worker.git.clones.process import GitError
from mesh.worker.git.clones.repository import Repository, SigningFailed
from mesh.worker.git.remotes.remote import Remote
from mesh.worker.git.worktrees import local_files
from mesh.worker.git.worktrees.environments import Use
from mesh.worker.git.worktrees.preparation import prepare, throwaway, try_start
from mesh.worker.git.worktrees.worktree import Worktree, name_files
from mesh.worker.protocols import Abort, Assignment, Client
from mesh.worker.shell import Shell, command_of, mask

if TYPE_CHECKING:
    from mesh.features.landing.changes import StartingPoint
    from mesh.worker.landing.early_check import EarlyCheck

#: How long this worker passes over a task whose commits it lacks. It doubles up to the limit.
SKIP_S: Final = 5.0
SKIP_S_MAX: Final = 300.0


@define
class GitWorkspace:
    """
    Gives each attempt at a task its own git worktree; implements `Workspace`.

    Attributes:
        identity: The repository's root commit, if known.
        setup: A shell command that prepares each new worktree.
        remote: Exchanges commits, with `--land`. Without it, no commit leaves the machine.
        check: The command that deliveries must pass before they land.
        protect: The patterns of the files whose changes any lander must hold for a person.
        stacks: Whether tasks may start on prerequisites that wait to land.
        tests: The patterns of the project's test files.
        early_check: Checks work whose delivery would wait.
        on_fetched: Called before a worktree is set up, and may change these settings.
    """

    repository: Repository
    identity: str | None
    shell: Shell
    setup: str | None = None
    remote: Remote | None = None
    check: str | None = None
    protect: tuple[str, ...] = ()
    tests: tuple[str, ...] = field(default=(), kw_only=True)
    needs_pull_request: bool = False
    stacks: bool = False
    early_check: EarlyCheck | None = None
    on_fetched: Callable[[Client], None] = lambda _: None
    #: The tasks that could not be started here, and for how long each was last passed over.
    _skipped: dict[str, Backoff] = field(factory=dict)
    #: The ended tasks whose worktrees stay, because they hold work that no branch has.
    _kept: set[str] = field(factory=set)

    @property
    def task_filter(self) -> Mapping[str, Any]:
        stack = {"stack": self.remote.branch} if self.stacks and self.remote else {}
        return {"repository": self.identity, **stack}

    @property
    def begin_arguments(self) -> Mapping[str, Any]:
        arguments: dict[str, Any] = {"repository": self.identity}
        if (remote := self.remote) is not None:
            arguments |= {"target": remote.branch, "via": remote.via, "checked": bool(self.check)}
            arguments["command"] = command_of(self.check)
            arguments["protect"] = list(self.protect) or None
            arguments["pull_request"] = self.needs_pull_request or None
        return arguments

    def prepare(self, assignment: Assignment) -> GitCheckout:
        task = assignment.task["id"]
        with ExitStack() as resources:
            try:
                resources.enter_context(self.repository.lock(task[:ID_CHARACTERS], wait=False))
                leftovers.repair_task(self.repository, task)
                if self.remote is not None:
                    # The work would be left unsigned, which a server may refuse.
                    self.repository.require_signer()
                checkout = self._open(assignment)
            except (machine.MachineTrouble, SigningFailed) as error:
                raise Abort(machine.trouble(error.message)) from error
            except Unavailable as error:
                raise Abort(self._defer(task, error)) from error
            except GitError as error:
                raise Abort(Report(Outcome.WORKER_FAILED, error.message)) from error
            self._skipped.pop(task, None)
            checkout.resources = resources.pop_all()
        return checkout

    def tidy(self, client: Client) -> None:
        leftovers.remove_checks(self.repository)
        leftovers.remove_ended(self.repository, client, self._kept)

    def _defer(self, task: str, error: Unavailable) -> Report:
        """
        Return a report that releases *task* to other workers, as this one cannot start it.

        The task uses up no retry, and this worker skips it for a growing interval.
        """
        backoff = self._skipped.setdefault(task, Backoff())
        pause_s = backoff.pause(self.shell.clock.now(), SKIP_S, SKIP_S_MAX)
        text = f"{error.message} — {error.hint}" if error.hint else error.message
        return Report(Outcome.DEFERRED, text, retry_after_s=0, skip_s=pause_s)

    def _open(self, assignment: Assignment) -> GitCheckout:
        task = assignment.task
        client = assignment.client
        starting_point = assignment.start or client.call(
            "change_begin", {"node": task["id"], **self.begin_arguments}
        )
        worktree = Worktree.named(self.repository, task["id"][:ID_CHARACTERS])
        _require_not_taken_over(worktree)
        self._confirm_repair(assignment)
        start = plan_start(worktree, self.remote, assignment, starting_point)
        self.on_fetched(client)
        self._end_if_landed(task["id"], starting_point)
        branch = start.branch
        is_reused = worktree.is_usable()
        if self.remote is not None:
            # An attempt that ends before its first record must not leave its branch behind.
            worked = f"{WORKED}/{task['id'][:ID_CHARACTERS]}"
            self.repository.git.run("update-ref", worked, start.commit, "")
        branch.open(start.commit)
        try:
            unresolved = branch.build(start.additions, start.earlier)
            change = self._change(start)
            if start.earlier is not None:
                unresolved = sorted({*unresolved, *conflicts.marked_in(change)})
            if branch.name != starting_point["recorded_branch"]:
                client.call("update", {"node": task["id"], "set": [["branch", branch.name]]})
            # An earlier attempt may have moved a submodule to a commit that is not available.
            moved = start.earlier and completeness.moved_pointers(worktree, change.base, "HEAD")
            is_bare = start.earlier is None and change.commit == start.commit
            is_new = not is_reused and all(addition.is_committed for addition in start.additions)
            may_fail = bool(unresolved or moved)
            local_files.copy_in(worktree)
            with branch.preparing(has_set_up=bool(self.setup)):
                failure = self._set_up(start, may_fail=may_fail, is_bare=is_bare, is_new=is_new)
            if not is_bare or _is_repair(task):
                failure = failure or self._start_failure(worktree)
            modified = [] if is_reused else completeness.modified_submodules(worktree)
            if modified and branch.opening is not None:
                branch.mark(evolve(branch.opening, modified=modified))
        except BaseException:
            with suppress(MeshError, OSError):
                branch.commit()
                branch.close()
            raise
        rivals = (
            trailers.other_side(
                self.repository, start.earlier or start.commit, change.bases, unresolved
            )
            if unresolved
            else ""
        )
        notes = (_briefing(start, unresolved, failure), rivals, *self._notes(starting_point))
        notes += tuple(map(_stash_note, branch.stashes))
        briefing = "\n".join(filter(None, (revert.briefing(starting_point), *notes)))
        check = partial(self._check_early, assignment, starting_point)
        checkout = GitCheckout(
            assignment, branch, change, self.identity, self.remote, briefing, unresolved, check
        )
        checkout.services = evolve(self.shell.services, may_fail=failure is not None)
        checkout.tests = self.tests
        return checkout

    def _confirm_repair(self, assignment: Assignment) -> None:
        """Raise Unavailable if the task is a lander's repair of a target that may be sound."""
        remote = self.remote
        if not (remote and self.early_check and assignment.repaired_branch == remote.branch):
            return
        client = assignment.client
        repair = client.call("landing_target", self.early_check.lander.target.identity)["repair"]
        if repair and repair["id"] == assignment.task["id"] and repair.get("is_automatic"):
            self.early_check.confirm_repair(client)

    def _end_if_landed(self, task: str, start: StartingPoint) -> None:
        """
        Raise Abort with an empty delivery, if the fetched target has the task's landing.

        A lander then finds that landing and checks it. Waiting for its receipt instead would never
        end if the machine that has it is lost. A task lands once until it is reopened, so no run
        could add a correction to that landing; the node flags the task instead.

        Raises:
            Unavailable: The landing was reverted. Only the other machine knows whether the task was
                reopened or cancelled.
        """
        tip = self.remote and self.repository.resolve(target_reference(self.remote))
        key = start.get("key")
        if not (tip and key and (found := trailers.find_landing(self.repository, tip, key))):
            return
        if trailers.is_reverted(self.repository, tip, found[0]):
            raise Unavailable(
                f"it has landed from another machine as commit {found[0][:12]}, which was reverted",
                hint="connect to that machine; if it is lost, cancel the task and create a new one",
            )
        if (landed := trailers.standing_landing(self.repository, tip, key)) is None:
            return
        text = f"Nothing was run: it has landed from another machine, as commit {landed[:12]}."
        change = {"node": task, "repository": self.identity, "base": tip, "commit": tip}
        report = Report(
            Outcome.DONE,
            text,
            done_arguments={"commit": tip, "files": []},
            records=(Call("change_record", change),),
            remark=text,
        )
        raise Abort(report)

    def _start_failure(self, worktree: Worktree) -> str | None:
        """Try `start` on work that may break it, so that the agent's prompt has the output."""
        if (failed := try_start(worktree, self.shell)) is None:
            return None
        return f"the start command {failed.ending}: {last_lines(failed.output, 900)}"

    def _check_early(
        self, assignment: Assignment, start: StartingPoint, change: Change, report: Report
    ) -> Report:
        with suppress(MeshError):
            if self.early_check and self.early_check.is_due(assignment.client, start):
                return self.early_check.apply(assignment, change, report)
        return report

    def _notes(self, start: StartingPoint) -> Iterator[str]:
        tip = self.remote and self.repository.resolve(target_reference(self.remote))
        key = start.get("key")
        if tip and key and (landed := trailers.find_landing(self.repository, tip, key)):
            yield (
                f"This task has already landed, according to commit {landed[0][:12]}, so no change "
                "of yours can land. If its work is there, say that it is done. If its work is "
                "missing, say that it has failed, and name that commit."
            )
        if self.setup:
            yield f"This folder was set up with `{mask(self.setup)}`."
        yield mask(self.shell.services.briefing)
        if self.check and self.remote:
            yield (
                f"The work lands only if `{mask(self.check)}` passes on its merge with "
                f"{self.remote.branch}, in a clean checkout. Run that before you finish."
            )

    def _change(self, start: Start) -> Change:
        """Return the task's change as its worktree stands, counting a merge that is in progress."""
        worktree = start.branch.worktree
        commit = start.branch.snapshot() if worktree.merging() else worktree.head()
        change = Change.measure(self.repository, commit, start.foreign)
        return change or Change(self.repository, commit, (commit,), commit)

    def _set_up(self, start: Start, *, may_fail: bool, is_bare: bool, is_new: bool) -> str | None:
        """
        Prepare a task's worktree: update submodules and run --setup.

        With *may_fail*, a failure is returned instead of raised: the task's own work may cause it,
        and the agent must still run to correct that. A worktree that *is_bare* has nothing of
        this task or its prerequisites, so a failure in it cannot be the task's.
        """
        branch = start.branch
        may_reuse = is_new and not may_fail
        failed = prepare(branch.worktree, self.shell, self.setup, Use.TASK, may_reuse=may_reuse)
        is_machine_at_fault = is_bare
        if failed is not None and not (is_bare or may_fail):
            is_machine_at_fault = self._fails_to_set_up(start.foreign[0])
            if not is_machine_at_fault:
                # An outage may have ended between the two set-ups, so try the task's own again.
                failed = prepare(branch.worktree, self.shell, self.setup, Use.TASK, may_reuse=False)
        if failed is None:
            return None
        step = "the set-up command" if failed.command == self.setup else f"`{failed.command}`"
        failure = f"{step} {failed.ending}: {last_lines(failed.output, 900)}"
        if is_machine_at_fault or machine.ran_out_of_space(failed.output, branch.worktree.folder):
            raise machine.MachineTrouble(failure)
        if not may_fail:
            raise GitError(failure)
        return mask(failure)

    def _fails_to_set_up(self, commit: str) -> bool:
        """Whether the set-up fails without the task's work too, as while a registry is away."""
        with throwaway(self.repository, commit) as worktree:
            return prepare(worktree, self.shell, self.setup, may_reuse=False) is not None


def _require_not_taken_over(worktree: Worktree) -> None:
    if worktree.is_taken_over():
        raise Unavailable(
            "a person has taken over the agent's conversation in its worktree",
            hint=f"if that is over: git worktree unlock {worktree.folder}",
        )


def _is_repair(task: Mapping[str, Any]) -> bool:
    return bool(task["fields"].get("repairs"))


def _stash_note(branch: str) -> str:
    return (
        "An earlier attempt ended while it, or a git hook, had stashed changes. If they are "
        f"missing here and still wanted, you may restore them with `git stash apply {branch}`."
    )


def _briefing(start: Start, unresolved: list[str], failure: str | None) -> str:
    """Return prompt text that tells the agent about earlier work and conflicts in its worktree."""
    lines = []
    if start.earlier is not None:
        lines.append("This folder contains the work of an earlier attempt. Continue it.")
        if withheld := leaks.withheld_from(start.branch.repository, start.earlier):
            lines.append(f"In that work, {leaks.explanation(withheld)}.")
    if not all(addition.is_committed for addition in start.additions):
        lines.append(
            "That work was refused when it was pushed, so it is uncommitted again. Remove the "
            "cause before you commit anything."
        )
    if unresolved:
        lines.append(
            f"Merging newer commits left conflicts in: {name_files(unresolved)}. Resolve them "
            "first, keeping the intent of both sides, and remove the conflict markers. Where a "
            "file has none, such as an image, choose a version with `git add` or `git rm`. If the "
            "other side has moved a folder, move the files that are left in it."
        )
    if failure:
        lines.append(f"This folder is not fully prepared, because {failure}")
    return "\n".join(lines)
