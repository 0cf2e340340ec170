"""The points at which `mesh.testing.rehearsals` interrupts the runs of its own session."""

from __future__ import annotations

from typing import Protocol

from mesh.api.sdk.run import Run
from mesh.api.sdk.step_scopes import Scope
from mesh.api.sdk.step_traffic import Traffic


class Points(Protocol):
    """The hooks through which a rehearsal interrupts a run, in the session's event loop."""

    async def before_step(self, run: Run, traffic: Traffic, step: Scope) -> None:
        """Raise if *step*, which is not stored, must not be computed now."""

    def before_outcome(self, run: Run, error: Exception | None) -> Exception | None:
        """Return the error with which *run* ends, now that its handler has ended with *error*."""
