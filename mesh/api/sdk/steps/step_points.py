"""The points at which `mesh.testing` sees or interrupts the runs of its own sessions."""

from __future__ import annotations

from typing import Protocol

from mesh.api.sdk.replay.line import Line
from mesh.api.sdk.replay.scopes import Scope
from mesh.api.sdk.replay.traffic import Traffic
from mesh.api.sdk.runs.run import Run


class Points(Protocol):
    """The hooks through which a test sees or interrupts a run, in the session's event loop."""

    def note_claim(self, run: Run) -> None:
        """The session has claimed the task of *run*."""

    def note_end(self, run: Run, error: BaseException | None) -> None:
        """The handler or block of *run* has ended, in whatever way."""

    async def before_step(self, run: Run, traffic: Traffic, line: Line, step: Scope) -> None:
        """Raise if *step*, which *line* lacks, must not be computed now."""

    def error_of_call(self, run: Run, step: Scope) -> Exception | None:
        """Return an error that the `once` *step* raises in place of calling its function."""

    async def after_call(self, run: Run, traffic: Traffic, step: Scope, result: str) -> None:
        """Raise Stopped if the *result* of the `once` *step*, as JSON, is to be lost."""

    def before_outcome(self, run: Run, error: Exception | None) -> Exception | None:
        """Return the error with which *run* ends, now that its handler has ended with *error*."""
