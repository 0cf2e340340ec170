"""
The worker's two extension points.

A `Driver` decides what to run for a task and what the finished run means. A `Workspace` decides
where it runs and what happens to the files afterwards. For each claimed task the worker calls:

    checkout = workspace.prepare(assignment)
    run = driver.start(assignment, checkout)
    run.feed(...) and checkout.checkpoint()     while the command runs
    command = run.follow_up(exit_code)          if there is one, it runs in the same way
    command = run.another_turn(text)            likewise, to tell the agent something more
    report = run.finish(exit_code)              after its whole process tree has ended
    report = checkout.finish(report)            whatever the outcome
    report = driver.settle(assignment, report)  likewise

The worker owns the rest: claims, supervision, logs, masking, the spool and the circuit breaker.
Jobs are threads that share one driver and one workspace, so per-attempt state belongs in the `Run`
and the `Checkout`. To end an attempt early, raise `Abort`; any other exception fails the task.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, Protocol

from attrs import field, frozen

from mesh.runs.outcomes import Report

if TYPE_CHECKING:
    from mesh.features.agents.claim_views import WorkView
    from mesh.features.landing.changes import StartingPoint
    from mesh.worker.clock import Clock
    from mesh.worker.confinement import Resident
    from mesh.worker.results import Caller
    from mesh.worker.services import Services

Stream = Literal["stdout", "stderr"]


class Abort(Exception):
    """Raised to end an attempt at a task early with *report*, terminating any running command."""

    def __init__(self, report: Report) -> None:
        super().__init__(report.text)
        self.report = report


class Client(Protocol):
    """The interface by which a worker thread calls the local node and prints to the user."""

    @property
    def session(self) -> str:
        """The session under which this worker thread claims tasks."""

    @property
    def clock(self) -> Clock: ...

    @property
    def call(self) -> Caller:
        """
        Calls an operation as this worker, waiting while the node is down or busy.

        Arguments that are None are left out.

        Raises:
            MeshError: The node refused it, or the worker is stopping and the node is unreachable.
        """

    @property
    def call_once(self) -> Caller:
        """Calls an operation without retrying, for calls that may keep failing."""

    def echo(self, line: str) -> None:
        """Print a line to the standard output of `mesh work`."""

    def upload_later(self, upload: Mapping[str, Any]) -> None:
        """Keep the arguments of a `file_upload` that has failed, to be sent again."""


@frozen
class Assignment:
    """
    A task that a worker has claimed, with its attempt number and a connection to the node.

    *start* is the answer of `change_begin`, if the node performed that with the claim. *trust* has
    the names of `--trust`.
    """

    task: WorkView
    attempt: int
    client: Client
    start: StartingPoint | None = None
    trust: tuple[str, ...] = ()

    @property
    def repaired_branch(self) -> object:
        """The target that the task is to repair, if any."""
        task: Mapping[str, Any] = self.task
        return task["fields"].get("repairs")


@frozen
class Command:
    """
    The program that a worker runs for a task, with its input and environment.

    Attributes:
        environment: Overrides for the worker's own variables, to which it adds `MESH_HOME`,
            `MESH_SESSION`, `MESH_TASK_*`, `PWD` and those of the checkout. None unsets a variable.
        stall_s: Fail the attempt after this long without any output.
        resident: What a sandbox needs to know of a coding agent.
    """

    argv: tuple[str, ...]
    stdin: bytes = b""
    environment: Mapping[str, str | None] = field(factory=dict)
    stall_s: float | None = None
    resident: Resident | None = None


class Run(Protocol):
    """One run of a command for a task: it consumes the output and decides the task's outcome."""

    @property
    def command(self) -> Command: ...

    @property
    def usage(self) -> Mapping[str, Any] | None:
        """The arguments of `worker_meter`, for another thread to send; None if not metered."""

    def feed(self, stream: Stream, text: str) -> None:
        """
        Consume a chunk of the command's output, of any size and with secrets not yet masked.

        Memory use must be bounded. While the command prints nothing, empty chunks arrive, so that
        an implementation can act on a timeout.
        """

    def follow_up(self, exit_code: int) -> Command | None:
        """
        Return a further command for this attempt, now that the last one has exited; or None.

        It keeps the first one's environment. The worker skips it if the claim has ended.
        """

    def another_turn(self, text: str) -> Command | None:
        """
        Return the command that gives a coding agent *text*; None for a task command.

        The last command has exited or was terminated, and its outcome is discarded. Run the new
        one like a `follow_up`, which is then asked for again.
        """

    def finish(self, exit_code: int) -> Report:
        """
        Return the task's outcome, based on the command's output and *exit_code*.

        A negative code is a signal number. This is also called for a command that the worker
        terminated; the worker then replaces the outcome and keeps only `Report.records`.
        """


class Checkout(Protocol):
    """The working directory of one attempt at a task, with methods that save the work in it."""

    @property
    def folder(self) -> Path:
        """The working directory of the task's command."""

    @property
    def environment(self) -> Mapping[str, str]:
        """Extra environment variables for the task's command, such as `MESH_TASK_BRANCH`."""

    @property
    def briefing(self) -> str:
        """Prompt text on the working directory's state, such as merge conflicts; may be empty."""

    @property
    def services(self) -> Services:
        """What starts before the task's command."""

    def checkpoint(self) -> None:
        """Save the task's work in progress. Called periodically, in a thread of its own."""

    def finish(self, report: Report) -> Report:
        """
        Save the files that the task's command changed, and clean up its directory.

        Return *report*, the attempt's outcome, with details such as the commit added; a success
        becomes a failure if the work cannot be saved. A command that ran `mesh done` itself arrives
        here as a success too. The worker then sends `done` only if it still holds the claim.
        """


class Driver(Protocol):
    """The interface that decides which command a worker runs for a task."""

    @property
    def task_filter(self) -> Mapping[str, Any]:
        """Filters that limit a worker's claims to tasks that this kind of command can handle."""

    def pause(self, now_s: float) -> Report | None:
        """Return why no run may start before `Report.reset_at_s`, if that is so."""

    def start(self, assignment: Assignment, checkout: Checkout) -> Run: ...

    def settle(self, assignment: Assignment, report: Report) -> Report:
        """Learn how an attempt has ended, and return the report for the circuit breaker."""


class Workspace(Protocol):
    """The interface that provides a working directory for each attempt at a task."""

    @property
    def task_filter(self) -> Mapping[str, Any]:
        """Filters that limit a worker's claims to tasks it can run here, such as by repository."""

    @property
    def begin_arguments(self) -> Mapping[str, Any]:
        """The arguments of `change_begin` but for the task; empty if `prepare` does not call it."""

    def prepare(self, assignment: Assignment) -> Checkout: ...

    def tidy(self, client: Client) -> None:
        """Remove what killed workers have left. Called at the start, and then periodically."""
