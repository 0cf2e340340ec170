"""
The worker's two extension points.

A `Driver` decides what to run for a task and what the finished run means. A `Workspace` decides
where it runs and what happens to the files afterwards. For each claimed task the worker calls:

    checkout = workspace.prepare(assignment)
    run = driver.start(assignment, checkout)
    run.feed(...) and checkout.checkpoint()     while the command runs
    report = run.finish(exit_code)              after its whole process tree has ended
    report = checkout.finish(report)            whatever the outcome

The worker owns the rest: claims, supervision, logs, masking, the spool and the circuit breaker.
Jobs are threads that share one driver and one workspace, so per-attempt state belongs in the `Run`
and the `Checkout`. To end an attempt early, raise `Abort`; any other exception fails the task.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, Protocol

from attrs import field, frozen

if TYPE_CHECKING:
    from mesh.features.agents.claim_views import WorkView

Stream = Literal["stdout", "stderr"]


class Outcome(Enum):
    """The outcome of one attempt at a task."""

    DONE = auto()
    #: The task is at fault. This uses one of its attempts.
    TASK_FAILED = auto()
    #: The worker is at fault. The task is released and the worker pauses.
    WORKER_FAILED = auto()
    #: The worker was stopped before the command had finished.
    INTERRUPTED = auto()
    #: The task was cancelled, archived or taken over.
    LOST = auto()
    #: The task is released, and offered again after `Report.retry_after_s`.
    DEFERRED = auto()
    NEEDS_ANSWER = auto()


class Fault(Enum):
    """A recognised cause of `Outcome.WORKER_FAILED`. It ends `--until-empty` with exit code 7."""

    QUOTA = auto()
    LOGIN = auto()


@frozen
class Call:
    """An operation with its JSON arguments."""

    operation: str
    arguments: Mapping[str, Any]


@frozen
class Report:
    """
    The conclusion of an attempt.

    Attributes:
        text: The result if the task is done, otherwise the reason. The worker masks secrets in it.
        reset_at_s: When a quota resets, in Unix seconds, if known.
        skip_s: How long this worker alone passes over the task. With DEFERRED and a
            `retry_after_s` of 0, other workers are offered it at once.
        done_arguments: Further arguments for the `done` operation.
        records: Operations to perform first, whatever the outcome, such as recording the usage and
            the agent's session id. They are spooled with the result and may be sent twice, so they
            must be idempotent. One that the node refuses is reported and dropped.
    """

    outcome: Outcome
    text: str = ""
    fault: Fault | None = None
    reset_at_s: float | None = None
    retry_after_s: int = 300
    skip_s: float = 0.0
    done_arguments: Mapping[str, Any] = field(factory=dict)
    records: tuple[Call, ...] = ()


class Abort(Exception):
    """Ends an attempt with *report*. If the command is running, it is terminated."""

    def __init__(self, report: Report) -> None:
        super().__init__(report.text)
        self.report = report


class Client(Protocol):
    """One job's connection to the node and to the user."""

    @property
    def session(self) -> str:
        """The session that holds the job's claims."""

    def call(self, operation: str, arguments: Mapping[str, Any]) -> Any:
        """
        Perform an operation as this session, waiting for a node that is down or busy.

        Arguments that are None are left out.

        Raises:
            MeshError: The node refused it, or the worker is stopping and the node is unreachable.
        """

    def call_once(
        self, operation: str, arguments: Mapping[str, Any], *, timeout_s: float | None = None
    ) -> Any:
        """Perform an operation without retrying, for those that may stay unavailable for long."""

    def echo(self, line: str) -> None:
        """Print a line of the worker's output."""


@frozen
class Assignment:
    """A claimed task, as `mesh ready --claim` returns it."""

    task: WorkView
    attempt: int
    client: Client


@frozen
class Command:
    """
    A program to run.

    Attributes:
        environment: Overrides for the worker's own variables, to which it adds `MESH_HOME`,
            `MESH_SESSION`, `MESH_TASK_*`, `PWD` and those of the checkout. None unsets a variable.
        stall_s: Fail the attempt after this long without any output.
    """

    argv: tuple[str, ...]
    stdin: bytes = b""
    environment: Mapping[str, str | None] = field(factory=dict)
    stall_s: float | None = None


class Run(Protocol):
    """A driver's state for one attempt."""

    @property
    def command(self) -> Command: ...

    def feed(self, stream: Stream, text: str) -> None:
        """
        Consume decoded, unmasked output in chunks of any size. Memory use must be bounded.

        While the command is silent, empty chunks arrive, so that a run can act on a timeout.
        """

    def finish(self, exit_code: int) -> Report:
        """
        Interpret the run. A negative *exit_code* is a signal number.

        This is also called for a command that the worker terminated. The worker then replaces the
        outcome and keeps the records.
        """


class Checkout(Protocol):
    """A workspace's state for one attempt."""

    @property
    def folder(self) -> Path:
        """The command's working directory."""

    @property
    def environment(self) -> Mapping[str, str]:
        """Variables for the command, such as `MESH_TASK_BRANCH`."""

    @property
    def briefing(self) -> str:
        """What an agent should know about the folder, such as conflicts; may be empty."""

    def checkpoint(self) -> None:
        """Save work in progress. Called periodically, in a thread of its own."""

    def finish(self, report: Report) -> Report:
        """
        Save the work and clean up; return *report*, amended if necessary.

        The outcome is also DONE if the command has called `mesh done` itself. The worker then sends
        `done` only if it still holds the claim.
        """


class Driver(Protocol):
    """Turns tasks into commands."""

    @property
    def task_filter(self) -> Mapping[str, Any]:
        """Further arguments by which `ready` and `backlog` select tasks."""

    def start(self, assignment: Assignment, checkout: Checkout) -> Run: ...


class Workspace(Protocol):
    """Provides a folder for each attempt."""

    @property
    def task_filter(self) -> Mapping[str, Any]:
        """Further arguments by which `ready` and `backlog` select tasks."""

    def prepare(self, assignment: Assignment) -> Checkout: ...

    def between_tasks(self, client: Client) -> bool:
        """
        Do other work, such as landing; return whether `--until-empty` should wait for more of it.

        Called after each attempt and every few seconds while a job is idle, by one job at a time.
        """
