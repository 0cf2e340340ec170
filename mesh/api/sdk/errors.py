"""The SDK's own errors, and the conversion of a node's error responses to exceptions."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Any, Final

from mesh.core.errors import (
    BackPressure,
    Conflict,
    Denied,
    MeshError,
    NotFound,
    Precondition,
    Pruned,
    StorageError,
    Unavailable,
    Unknown,
    UsageError,
)

_BY_CODE: Final = {
    error_class.code: error_class
    for error_class in (
        UsageError,
        NotFound,
        Pruned,
        Conflict,
        Precondition,
        Denied,
        Unavailable,
        BackPressure,
        Unknown,
        StorageError,
    )
}
_BY_STATUS: Final[Mapping[int, type[MeshError]]] = {
    400: UsageError,
    403: Denied,
    404: NotFound,
    409: Conflict,
    412: Precondition,
    413: UsageError,
    503: Unavailable,
    504: Unknown,
}


class Stopped(Conflict):
    """
    The run of this task is over: it has lost its claim, was stopped, or waits for an answer.

    Let it propagate. It ends the task's block or handler, and the loop goes on.
    """


class TaskFailed(Precondition):
    """
    A task has ended without a result.

    Attributes:
        stage: `failed` or `cancelled`.
        reason: What its last attempt reported, if anything.
    """

    stage: str
    reason: str | None

    @classmethod
    def of(cls, task: str, stage: str, reason: str | None) -> TaskFailed:
        short = task[:8]
        what, command = (
            ("has failed", "redrive") if stage == "failed" else ("was cancelled", "reopen")
        )
        message = f"task {short} {what}" + (f": {reason}" if reason else "")
        error = cls(message, hint=f"to run it again: mesh {command} {short}")
        error.stage, error.reason = str(stage), reason
        return error


class Unsupported(Precondition):
    """A SQLite file or an older node lacks a feature. No task is to blame, so it ends a loop."""

    @classmethod
    def of(cls, feature: str) -> Unsupported:
        return cls(
            f"{feature} needs a node of version 0.6.0 or later",
            hint="restart an older node: mesh down, mesh up; for a SQLite file: mesh migrate FILE",
        )


def log_warning(text: str) -> None:
    """Log a warning from an API response; by default, it goes to standard error."""
    logging.getLogger("mesh").warning("%s", text)


def error_of(response: Mapping[str, Any]) -> MeshError:
    """Convert a JSON error response to an exception with its `code`, `hint` and `retryable`."""
    details = response["error"]
    code = str(details.get("code", "error"))
    kind = _BY_CODE.get(code) or _BY_STATUS.get(int(response.get("status", 500)), MeshError)
    error = kind(str(details.get("message", "")), hint=str(details.get("hint", "")))
    if error.code != code:
        # These are normally class attributes.
        error.code = code  # type: ignore[misc]
    if error.retryable != (retryable := bool(details.get("retryable", False))):
        error.retryable = retryable  # type: ignore[misc]
    return error
