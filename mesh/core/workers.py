"""Job names and claim states shared by the node and `mesh work`."""

from __future__ import annotations

import re
from enum import StrEnum, auto
from typing import Final

from mesh.core.sessions import Process, of_process

#: The code of the wait of a delivery whose target fails the check by itself.
TARGET_FAILING: Final = "target_failing"
#: A failure that may be the worker's fault, or its death, uses none of a task's attempts until the
#: task has been released this many times.
FREE_RELEASES_MAX: Final = 2
#: Nodes of every release recognize `UNKNOWN_OUTCOME` by this beginning.
_INTERRUPTED: Final = (
    "This exclusive task was interrupted and may be partly or wholly done. "
    "Check its effects, then answer to run it again, or cancel it."
)
#: The question on which an exclusive task is parked when its command did not run to the end.
UNKNOWN_OUTCOME: Final = f"{_INTERRUPTED} Only the answer `repeat` runs it again."
#: Why a run below a majority of hosts is stopped.
UNCONFIRMED_STEP: Final = "too few of its swarm's hosts have stored its last step"
UNCONFIRMED_END: Final = "too few of its swarm's hosts have answered before its end"
#: How long an ephemeral machine hands over after a signal: within the 30 s that Kubernetes and
#: Slurm allow by default.
HANDOVER_S: Final = 20.0
_JOB_SESSION: Final = re.compile(r"@worker-\d+[:.]")


def asks_unknown_outcome(question: str) -> bool:
    """Whether a question is `UNKNOWN_OUTCOME`, to which a worker may have added the cause."""
    return question.startswith(_INTERRUPTED)


def job_session(number: int, worker: Process, name: str = "") -> str:
    """Return the session of a worker's job. Each needs its own, even if the worker has a *name*."""
    return of_process(f"worker-{number}.{name}" if name else f"worker-{number}", worker)


def is_job_session(session: str) -> bool:
    return _JOB_SESSION.match(session) is not None


class ClaimState(StrEnum):
    """What has become of one attempt's claim."""

    HELD = auto()

    # The command has concluded the attempt itself, for example with `mesh done`.
    COMPLETED = auto()
    #: The result awaits review or landing.
    DELIVERED = auto()
    FAILED = auto()
    RELEASED = auto()
    #: The task is blocked, usually by a question. The claim may still be held.
    BLOCKED = auto()

    # The claim was ended by someone else.
    #: Another agent has taken or completed the task. A finished result is still worth delivering.
    SUPERSEDED = auto()
    #: The task was cancelled, archived or reset, or has exceeded its `max_duration`. Or a majority
    #: of hosts decides about it, and has superseded the claim or not confirmed its end.
    WITHDRAWN = auto()

    @property
    def is_lost(self) -> bool:
        return self in {ClaimState.SUPERSEDED, ClaimState.WITHDRAWN}

    def accepts(self, operation: str) -> bool:
        """
        Whether *operation* may still end an attempt in this state, so resending is safe.

        It is `done`, `fail` or `release`.
        """
        if operation == "done":
            return self in {ClaimState.HELD, ClaimState.SUPERSEDED}
        return self is ClaimState.HELD or (self is ClaimState.BLOCKED and operation == "release")


def disputed_key(head: str) -> str:
    """Return the key by which a pull request's record notes a conflict that only the forge sees."""
    return f"disputed:{head[:8]}"


class Circumstance(StrEnum):
    """What a lander knows about its run of the check on the target."""

    SET_UP = "set_up"
    #: The run had `start` or `[env]`.
    SERVICES = "services"
    #: The same tree has passed the same commands in this clone.
    PASSED_HERE = "passed_here"
    #: It was confined, with no port of the machine allowed.
    SEALED = "sealed"
    #: The set-up command has failed, so the check has not run.
    SETUP_FAILED = "setup_failed"
    #: The run has failed, and a host that was out of reach or out of order may be the cause.
    NEEDED_HOSTS = "needed_hosts"


def environment_hint(branch: str, *, is_setup: bool = False) -> str:
    """Return the next step for a target whose check, or set-up, fails where it has passed."""
    step = (
        "look for what has changed for that machine, such as a database or a registry: "
        "mesh sandbox --as-check"
    )
    if is_setup:
        step = "if a registry is out of reach, the lander goes on by itself once it is back"
    repair = f"mesh create 'Repair {branch}' --set repairs={branch}"
    return f"{step}; if the code is at fault: {repair}"
