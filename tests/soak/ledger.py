"""The record of a soak: one JSON line for each thing that a user, a handler or a fault has done."""

from __future__ import annotations

import hashlib
import json
import time
from pathlib import Path
from typing import Any

#: A line has the time `t`, the `event`, and that event's facts.
Line = dict[str, Any]
FILE_NAME = "ledger.jsonl"


class Ledger:
    """Appends to the file that all processes share. Each line also gets the facts in *stamp*."""

    def __init__(self, folder: Path, **stamp: Any) -> None:
        self._path = folder / FILE_NAME
        self._stamp = stamp

    def note(self, event: str, **facts: Any) -> None:
        # The monotonic clock is the same for all processes, and no fault shifts it.
        line = {"t": round(time.monotonic(), 3), "event": event, **self._stamp, **facts}
        with self._path.open("ab", buffering=0) as file:
            file.write(json.dumps(line, default=str).encode() + b"\n")


def read_ledger(folder: Path) -> list[Line]:
    *lines, _unfinished = (folder / FILE_NAME).read_text().split("\n")
    return [json.loads(line) for line in lines]


def digest(value: Any) -> str:
    """Return what stands for a result in the ledger."""
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:16]
