"""
Checking work before anyone waits for it, so that a failure costs neither a review nor a night.

The job that did the work checks its merge with the target before it delivers it, by the blame table
of `mesh.worker.queue.turn`. Only the task's own fault fails the attempt; in any other case the work
is delivered, and its lander decides. A pass is remembered by this process alone.

A task whose prerequisite is moving through the queue gets no such check, which would slow a stack
to the pace of the checks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from typing import TYPE_CHECKING, Final

from attrs import evolve, frozen

from mesh.core.checks import has_passed_text
from mesh.core.errors import MeshError, Unavailable
from mesh.runs.outcomes import Outcome, Report
from mesh.worker.git.branches import evidence
from mesh.worker.git.branches.change import Change
from mesh.worker.git.clones.repository import Busy
from mesh.worker.git.worktrees.preparation import throwaway
from mesh.worker.landing.lander import Lander
from mesh.worker.landing.merge import Merger
from mesh.worker.landing.old_tests import Edits, Findings, run_old_tests
from mesh.worker.landing.repair_check import require_broken
from mesh.worker.landing.target import TargetJudge, quoted
from mesh.worker.obstacles import as_mesh_error
from mesh.worker.outcome_sender import note_call
from mesh.worker.protocols import Assignment, Client
from mesh.worker.queue import turn as steps
from mesh.worker.shell import ShellResult, command_of, mask

if TYPE_CHECKING:
    from mesh.features.landing.changes import StartingPoint
    from mesh.features.landing.queue import QueuedDelivery

#: How often a job looks for a free check worktree.
_POLL_S: Final = 0.5
_MOVING: Final = frozenset({"queued", "checking"})
_CAUSE_CHARACTERS_MAX: Final = 300


def _moving(queue: list[QueuedDelivery]) -> set[str]:
    """Return the deliveries that wait only for landers, as do all that they are stacked on."""
    moving = set[str]()
    count = -1
    while count < len(moving):
        count = len(moving)
        for row in queue:
            is_free = row["wait"] is None or row["wait"]["code"] in _MOVING
            if is_free and moving.issuperset(row["after"]):
                moving.add(row["id"])
    return moving


@frozen
class EarlyCheck:
    """
    Checks the work of a worker's jobs with its lander's command and memory of passes.

    Attributes:
        uses_pull_requests: Prerequisites then wait for people, too.
        on_end: Called after a check, which may have kept the lander from its queue.
    """

    lander: Lander
    uses_pull_requests: bool
    on_end: Callable[[], None]

    def is_due(self, client: Client, start: StartingPoint) -> bool:
        """Whether a delivery would wait for a review, or behind a prerequisite that is held up."""
        if self.lander.check is None:
            return False
        if start.get("is_reviewed"):
            return True
        stacked = {other["id"] for other in start["prerequisites"] if other["is_stacked"]}
        if stacked and not self.uses_pull_requests:
            # Behind a moving queue the lander checks as soon, and a stack must not wait for that.
            stacked -= _moving(client.call("landing_queue", self.lander.target.selection))
        return any(client.call("show", {"node": task})["stage"] != "done" for task in stacked)

    def apply(self, assignment: Assignment, change: Change, report: Report) -> Report:
        """Return the *report* of finished work with the check's outcome, or else a failure."""
        try:
            with self._merger() as merger:
                outcome, is_fault = self._judge(assignment, merger, change)
        except (MeshError, OSError) as error:
            cause = mask(as_mesh_error(error).message)[:_CAUSE_CHARACTERS_MAX]
            outcome = f"no result, because {cause}"
            is_fault = False
        finally:
            self.on_end()
        assignment.client.echo(f"{assignment.task['short']}: check: {outcome.splitlines()[0]}")
        if is_fault:
            return evolve(report, outcome=Outcome.TASK_FAILED, text=outcome, is_judged=True)
        return evolve(report, records=(*report.records, note_call(assignment, "check", outcome)))

    def old_tests(self, client: Client, change: Change) -> Findings:
        """Run the old tests and check for a delivery's reviewer. Raises MeshError or OSError."""
        target = self.lander.target
        check = self.lander.check or ""
        if not Edits.between(change.repository, change.base, change.commit, check, target.tests):
            return Findings()
        try:
            with self._merger() as merger:
                without, merge, _ = self._merges(client, merger, change)
                return run_old_tests(
                    TargetJudge(target, merger, client), without, merge, target.tests
                )
        finally:
            self.on_end()

    def confirm_repair(self, client: Client) -> None:
        """Raise Unavailable unless the target still needs its repair; see `repair_check`."""
        if self.lander.check is None:
            return
        try:
            with self._merger() as merger:
                require_broken(TargetJudge(self.lander.target, merger, client))
        finally:
            self.on_end()

    @contextmanager
    def _merger(self) -> Iterator[Merger]:
        """Yield a check worktree. Checks run side by side only if `--check-jobs` allows it."""
        lander = self.lander
        if lander.jobs == 1:
            with self._lock(["landing"]), closing(lander.open_merger(0)) as merger:
                yield merger
            return
        with (
            self._lock([f"early-check-{job}" for job in range(lander.jobs)]),
            throwaway(lander.repository, lander.repository.head()) as worktree,
        ):
            yield Merger(worktree, lander.shell, lander.check, lander.setup)

    @contextmanager
    def _lock(self, names: list[str]) -> Iterator[None]:
        """Hold one of the clone's locks *names*. Raises Unavailable if none comes free in time."""
        shell = self.lander.shell
        deadline_s = shell.clock.now() + 2 * steps.RUNS_MAX * shell.timeout_s
        with ExitStack() as stack:
            while not any(self._take(stack, name) for name in names):
                if shell.stopping.wait(_POLL_S) or shell.clock.now() > deadline_s:
                    raise Unavailable("no check worktree came free")
            yield

    def _take(self, stack: ExitStack, name: str) -> bool:
        with suppress(Busy):
            stack.enter_context(self.lander.repository.lock(name, wait=False))
            return True
        return False

    def _judge(self, assignment: Assignment, merger: Merger, change: Change) -> tuple[str, bool]:
        """Return the outcome in words, and whether it is the task's fault."""
        client = assignment.client
        target = self.lander.target
        if merger.check is None or merger.check != self.lander.check:
            raise Unavailable("the project's check has just changed")
        without, merge, place = self._merges(client, merger, change)
        judge = TargetJudge(target, merger, client)
        is_repair = assignment.repaired_branch == target.remote.branch
        turn = steps.Turn(target.schedule, has_check=True, patience_s=0, is_repair=is_repair)
        event: steps.Event = steps.Merged(
            merger.tree_of(without), merger.tree_of(merge), is_predicted=False
        )
        run: ShellResult | None = None
        while isinstance(action := judge.step(turn, event), steps.Check):
            result = merger.run_check(without if action.on_target else merge)
            run = run if action.on_target else result
            event = steps.Checked(result.code, result.is_setup)
        if run is not None:
            task = assignment.task["id"]
            uploads = evidence.check_uploads(change.repository, client, task, change.commit, run)
            evidence.send(client, uploads)
        if isinstance(action, steps.Push):
            flake = ", at the second try" if action.is_flaky else ""
            return f"{has_passed_text(command_of(merger.check))} {place}{flake}", False
        assert run is not None
        ending = f"{run.name} {run.ending} {place}"
        if isinstance(action, steps.Return):
            return f"{ending}:\n{quoted(run)}", True
        return f"{ending}, but does not pass without this change either", False

    def _merges(self, client: Client, merger: Merger, change: Change) -> tuple[str, str, str]:
        """Return the commits to check without and with the change, and what they are in words."""
        remote = self.lander.remote
        try:
            tip = remote.fetch(client)
        except Unavailable:
            tip = remote.known_tip() or change.base
        without = merger.merge(tip, change.base)
        merge = merger.merge(without, change.commit) if isinstance(without, str) else None
        if isinstance(without, str) and isinstance(merge, str):
            return without, merge, f"after the merge with {remote.branch}"
        return (
            change.base,
            change.commit,
            f"on the work alone, which conflicts with {remote.branch}",
        )
