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
    """The node's state machine; see `mesh.engine.engine`."""

    def start(self, now: Now) -> list[Effect]:
        """Return the initial effects; called once after loading."""

    def handle(self, input: Input, now: Now) -> list[Effect]:  # noqa: A002 - the contract's word
        """Process one input and return its effects."""

    def flush(self, now: Now) -> list[Effect]:
        """End a batch and return its remaining effects."""

    def committed(self) -> None:
        """Notify the engine that all records of the batch are durable."""

    @property
    def deadline(self) -> int | None:
        """The time of the next `Tick`, in ms of the monotonic clock."""


class StorePort(Protocol):
    """Persistent storage; see `mesh.storage`."""

    def commit(self, records: Sequence[Record]) -> None:
        """Write *records* in one transaction, durable on return. Called in a worker thread."""

    def backup_to(self, path: Path) -> None:
        """Copy the committed data to a new file."""


class EventReader(Protocol):
    """The persisted events, as subscribers read them."""

    def last_cursor(self) -> int:
        """Return the highest cursor, or 0 if there are no events."""

    def events(self, after: int, limit: int) -> list[Event]:
        """Return at most *limit* retained events after a cursor, in ascending order."""
