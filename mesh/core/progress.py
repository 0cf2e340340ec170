"""Progress reports for long passes over the log. They never affect a result."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

#: Entries between two reports: about half a second of work.
REPORT_EVERY: Final = 4_096

Report = Callable[[str], None]

_REPORTER: Final[ContextVar[Report | None]] = ContextVar("waiting", default=None)
_ACTIVITY: Final[ContextVar[Callable[[], None] | None]] = ContextVar("activity", default=None)


@contextmanager
def report_progress_to(report: Report) -> Iterator[None]:
    """Call *report* periodically with a progress message, from the thread doing the work."""
    token = _REPORTER.set(report)
    try:
        yield
    finally:
        _REPORTER.reset(token)


@contextmanager
def report_activity_to(note: Callable[[], None]) -> Iterator[None]:
    """Call *note* whenever long work has advanced, even if it cannot tell how far it is."""
    token = _ACTIVITY.set(note)
    try:
        yield
    finally:
        _ACTIVITY.reset(token)


def report_activity() -> None:
    if (note := _ACTIVITY.get()) is not None:
        note()


def is_progress_wanted() -> bool:
    return _REPORTER.get() is not None


def report_progress(message: str) -> None:
    """Pass a progress message to the current reporter, if there is one."""
    if (report := _REPORTER.get()) is not None:
        report(message)


def with_progress[T](what: str, entries: Iterable[T], total: int) -> Iterator[T]:
    """Yield *entries*, reporting progress towards *total* under the label *what*."""
    for done, entry in enumerate(entries, 1):
        yield entry
        if done % REPORT_EVERY == 0:
            report_progress(f"{what}: {done:,} of {total:,} entries")
