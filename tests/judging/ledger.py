"""The record of a run: one JSON line for each thing that a user, a handler or a fault has done."""

from __future__ import annotations

import hashlib
import json
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from attrs import evolve, field, frozen

#: A line has the time `t`, the `event`, and that event's facts.
Line = dict[str, Any]
FILE_NAME = "ledger.jsonl"
#: The events and errors in a node's log that only a bug can cause.
INTERNAL_ERRORS = (
    "driver.effect_failed",
    "api.failed",
    "beside.failed",
    "node.failed",
    "link.failed",
    "MeshError: internal error",
)


@frozen
class Ledger:
    """Appends to the file that all processes share. Each line also gets the facts in *stamp*."""

    folder: Path
    #: The monotonic clock is the same for all processes, and no fault shifts it.
    clock: Callable[[], float] = time.monotonic
    stamp: Mapping[str, Any] = field(factory=dict)
    _closed: threading.Event = field(factory=threading.Event)

    def stamped(self, **facts: Any) -> Ledger:
        return evolve(self, stamp={**self.stamp, **facts})

    def now(self) -> float:
        return round(self.clock(), 3)

    def note(self, event: str, **facts: Any) -> None:
        if not self._closed.is_set():
            line = {"t": self.now(), "event": event, **self.stamp, **facts}
            with (self.folder / FILE_NAME).open("ab", buffering=0) as file:
                file.write(json.dumps(line, default=str).encode() + b"\n")

    def close(self) -> None:
        """Drop all later lines, also those of the stamped copies."""
        self._closed.set()


def read_ledger(folder: Path) -> list[Line]:
    *lines, _unfinished = (folder / FILE_NAME).read_text().split("\n")
    return [json.loads(line) for line in lines]


def internal_errors(log: str) -> dict[str, int]:
    """Count the internal errors in the text of a node's log."""
    return {error: count for error in INTERNAL_ERRORS if (count := log.count(f'"{error}'))}


def digest(value: Any) -> str:
    """Return what stands for a result in the ledger."""
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:16]
