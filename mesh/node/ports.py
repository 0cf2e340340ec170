"""The driver's interfaces to the engine and the store, for which tests substitute fakes."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from mesh.core.effects import Effect
from mesh.core.events import Event
from mesh.core.inputs import Input, Now
from mesh.core.records import Record


class EnginePort(Protocol):
    """The node's I/O-free state machine, which turns inputs into effects for its caller to run."""

    def start(self, now: Now) -> list[Effect]:
        """Return the effects to run when the node starts; called once after loading its state."""

    def handle(self, input: Input, now: Now) -> list[Effect]:  # noqa: A002 - matches the engine's signature
        """Process one input, such as a peer message or a write, and return the effects to run."""

    def flush(self, now: Now) -> list[Effect]:
        """End the current batch of inputs, and return the effects that were deferred until then."""

    def committed(self) -> None:
        """Notify the state machine that the writes of the last batch of inputs are now on disk."""

    @property
    def deadline(self) -> int | None:
        """When the state machine next needs a timer input (`Tick`), in monotonic ms, or None."""


class StorePort(Protocol):
    """The database operations that the node's main loop needs: committing and copying."""

    def commit(self, records: Sequence[Record]) -> None:
        """Write *records* in one transaction, durable on return. Called in a worker thread."""

    def backup_to(self, path: Path) -> None:
        """Write a consistent copy of the database to the new file *path*."""


class EventReader(Protocol):
    """Read access to the change events stored in the node's database, for subscribers."""

    def last_cursor(self) -> int:
        """Return the sequence number (cursor) of the latest stored event, or 0 if there is none."""

    def events(self, after: int, limit: int) -> list[Event]:
        """Return up to *limit* stored events with a sequence number above *after*, oldest first."""
