"""How a run has ended, and whose fault a failure is."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto
from typing import Any

from attrs import field, frozen


class Outcome(Enum):
    """The outcome of one attempt at a task."""

    DONE = auto()
    #: The task is at fault. This uses one of its attempts.
    TASK_FAILED = auto()
    #: The worker is at fault. The task is released and the worker pauses.
    WORKER_FAILED = auto()
    #: The worker was shut down before the command had finished.
    INTERRUPTED = auto()
    #: A hard budget or the brake has interrupted the run. This counts against no limit on reruns.
    STOPPED = auto()
    #: The task was cancelled, archived or taken over.
    LOST = auto()
    #: The task is released, and offered again after `Report.retry_after_s`.
    DEFERRED = auto()
    NEEDS_ANSWER = auto()


class Fault(Enum):
    """
    A problem that cannot be the task's fault, such as an exhausted quota or a full disk.

    It never uses an attempt, and makes `mesh work --until-empty` exit with code 7.
    """

    QUOTA = auto()
    LOGIN = auto()
    #: The provider is overloaded.
    CAPACITY = auto()
    #: The provider does not know the model.
    MODEL = auto()
    #: The agent cannot connect to its provider.
    NETWORK = auto()
    #: The provider refuses even a minimal request, for a reason that is none of these.
    PROVIDER = auto()
    #: The machine could not start the command, or not keep its work.
    MACHINE = auto()

    @property
    def is_often_brief(self) -> bool:
        return self in {Fault.CAPACITY, Fault.NETWORK, Fault.MACHINE}


@frozen
class Call:
    """A request to send to the node: an operation's name and its JSON arguments."""

    operation: str
    arguments: Mapping[str, Any]


def as_pairs(arguments: Mapping[str, Any]) -> list[list[Any]]:
    """Return an operation's *arguments* as [name, value] pairs, to nest in another request."""
    return [[name, value] for name, value in arguments.items()]


@frozen
class FinalMessage:
    """A run's whole final message. It *is_summary* if the run said that the task was done."""

    text: str
    is_summary: bool


@frozen
class Report:
    """
    The outcome of one attempt at a task, with everything to send to the node about it.

    Attributes:
        text: The result if the task is done, otherwise the reason. The worker masks secrets in it.
        reset_at_s: When the coding agent's quota resets, in Unix seconds, if known.
        skip_s: How long this worker alone skips the task. With DEFERRED and a `retry_after_s` of 0,
            other workers are offered it at once.
        done_arguments: Further arguments for the `done` operation.
        records: Operations to perform first, whatever the outcome, such as recording token usage.
            They are saved to disk with the result and may be sent twice, so they must be
            idempotent. One that the node refuses is reported and dropped.
        remark: What the worker prints after a task that is done. It is not masked.
        message: Goes into the work log if the task is not done. It is masked like *text*.
        is_judged: The run has finished, and a check has then failed through the task's own fault.
        is_agents_fault: The coding agent or its provider could not work, while another might.
        is_final: The failed task is not to be retried.
        note: What a deferred task's next agent is told.
    """

    outcome: Outcome
    text: str = ""
    fault: Fault | None = None
    reset_at_s: float | None = None
    retry_after_s: int = 300
    skip_s: float = 0.0
    done_arguments: Mapping[str, Any] = field(factory=dict)
    records: tuple[Call, ...] = ()
    remark: str = ""
    message: FinalMessage | None = None
    is_judged: bool = False
    is_agents_fault: bool = False
    is_final: bool = False
    note: str | None = None
