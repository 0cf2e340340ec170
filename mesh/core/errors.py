"""
The error hierarchy, organized by origin (local, peer, environment) and by certainty.

A *definite* error means that the operation did not happen. `Unknown` means that it may have. It is
the only error for a timeout after sending, and must never be reported as a failure.
"""

from __future__ import annotations

from typing import ClassVar, Final, Self


class MeshError(Exception):
    """
    Base class of all errors that users can see.

    `code` is stable and machine-readable, `hint` gives the next step, and `exit_code` is the
    command's exit status (1 error, 2 usage, 3 not found, 4 conflict, 5 precondition, 6 denied, 7
    unavailable).
    """

    code: ClassVar[str] = "error"
    exit_code: ClassVar[int] = 1
    retryable: ClassVar[bool] = False

    def __init__(self, message: str, *, hint: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint
        if hint:
            # Show the hint in the traceback of an uncaught error, too.
            self.add_note(hint)


class LocalError(MeshError):
    """A local request cannot be carried out. Nothing was changed."""

    #: Whether the machine's grants may be the cause, so that another machine may succeed.
    is_of_grants: bool = False

    @classmethod
    def of_grants(cls, message: str, *, hint: str) -> Self:
        error = cls(message, hint=hint)
        error.is_of_grants = True
        return error


class UsageError(LocalError):
    """An argument of a command or API call is malformed."""

    code = "usage"
    exit_code = 2


class Mistake(UsageError):
    """An argument is well-formed, but would not have the effect that its author means."""

    code = "mistake"


class NotFound(LocalError):
    """No item, peer or mesh has that name or id."""

    code = "not_found"
    exit_code = 3


class Pruned(NotFound):
    """The item existed, but a pruning has removed it."""

    code = "pruned"


class Conflict(LocalError):
    """The object already exists, or another caller got there first."""

    code = "conflict"
    exit_code = 4


class Precondition(LocalError):
    """The current state of this node or of the item does not allow the operation."""

    code = "precondition"
    exit_code = 5


class PlanViolation(Precondition):
    """The change is outside the plan. A member with the plan permission can widen the plan."""

    code = "plan_violation"


class NotExclusive(Precondition):
    """A new task could not be exclusive, in a place where all tasks must be."""

    code = "not_exclusive"


class Denied(LocalError):
    """The caller is not authorized: for example, no grant of this node covers the write."""

    code = "denied"
    exit_code = 6


class Unavailable(LocalError):
    """A temporary failure, such as no reachable peer or a disk error. Nothing was changed."""

    #: The id of the attached file, if the failure is that no reachable peer has that file.
    file: str | None = None

    code = "unavailable"
    exit_code = 7
    retryable = True
    #: Whether the node has stopped. Waiting then does not help until it is started again.
    has_node_stopped = False


class BackPressure(Unavailable):
    """A queue or other resource limit is full. Retry once the pending work has drained."""

    code = "backpressure"


def node_stopped(message: str, *, hint: str = "start it again: mesh up") -> Unavailable:
    """Return the error of a node that has stopped. Programs expect exactly `Unavailable`."""
    error = Unavailable(message, hint=hint)
    error.has_node_stopped = True
    return error


class Unknown(MeshError):
    """The response timed out, so the operation may or may not have happened."""

    code = "unknown"
    exit_code = 7
    retryable = True


class Replaced(Unavailable):
    """A pruning has replaced the state that was being read. Reading again gets the new one."""

    @classmethod
    def by_pruning(cls) -> Replaced:
        return cls("the node was pruned during this call", hint="try again")


class StorageError(MeshError):
    """Disk I/O failed or a file is damaged. The message names the file and the remedy."""

    code = "storage"


class DamagedRecord(StorageError):
    """An item's data in the stored snapshot is unreadable. Replaying the log rebuilds it."""

    @classmethod
    def of(cls, what: str, why: object) -> DamagedRecord:
        """Return the error for an unreadable part, *what*, of a snapshot."""
        return cls(
            f"this node's stored snapshot of {what} cannot be read: {why}",
            hint="the node rebuilds its state from the log automatically; try again in a moment",
        )


class NotHereYet(StorageError):
    """An old entry is missing because this new member is still downloading the log."""

    code = "unavailable"
    exit_code = 7
    retryable = True


#: Errors after which the engine must be rebuilt from the log.
UNREADABLE: Final = (DamagedRecord, NotHereYet)


class RemoteError(MeshError):
    """A peer sent invalid data. Raised only by decoders; only that peer is disconnected."""

    code = "remote"


class ProtocolViolation(RemoteError):
    """A peer violated the protocol. No part of the message was applied."""

    code = "protocol_violation"
