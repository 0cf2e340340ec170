"""What an exception from a handler or block means for its task."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TypeVar

from mesh.api.sdk.errors import Fail, Halted, Snooze, TaskFailed, Unsupported
from mesh.runs.outcomes import Outcome, Report

_Error = TypeVar("_Error", bound=BaseException)


def members(error: BaseException | None) -> Iterator[BaseException]:
    """Yield *error*, or the exceptions in it if it is a group."""
    if isinstance(error, BaseExceptionGroup):
        for member in error.exceptions:
            yield from members(member)
    elif error is not None:
        yield error


def _find(kind: type[_Error], error: BaseException | None) -> _Error | None:
    return next((member for member in members(error) if isinstance(member, kind)), None)


def is_contained(error: BaseException | None, task: str) -> bool:
    """Whether *error* concerns only the run of *task*, so that the loop goes on."""
    return all(
        member.task == task
        if isinstance(member, Halted)
        else isinstance(member, Exception) and not isinstance(member, Unsupported)
        for member in members(error)
    )


def is_meant(error: BaseException) -> bool:
    """Whether the handler has chosen this failure, or passes on that of another task."""
    return any(isinstance(member, Fail | TaskFailed) for member in members(error))


def report_of(error: BaseException) -> Report:
    """Return the failure of a task with *error* as the reason; its deferral for a `Snooze`."""
    if snooze := _find(Snooze, error):
        note = _storable(str(snooze.note)) if snooze.note else None
        return Report(Outcome.DEFERRED, retry_after_s=max(1, round(snooze.seconds)), note=note)
    fail = _find(Fail, error)
    reason = fail.reason if fail else "; ".join(map(_described, members(error)))
    return Report(Outcome.TASK_FAILED, _storable(reason), is_final=bool(fail and not fail.retry))


def _described(error: BaseException) -> str:
    try:
        return f"{type(error).__name__}: {error}"
    except Exception:  # noqa: BLE001 - its `__str__` is broken
        return type(error).__name__


def _storable(text: str) -> str:
    return text.encode(errors="replace").decode()
