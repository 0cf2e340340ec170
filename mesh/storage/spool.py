"""
The spool: outcomes of attempts that the node has not acknowledged yet, in `HOME/spool/`.

A worker writes the entry before it reports the outcome, and removes it afterwards. If the worker
ends in between, the node's claim reaper delivers the entry instead of releasing the task.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from mesh.core.sessions import Process, read_process
from mesh.storage.fsync import full_fsync
from mesh.storage.keyfile import sync_folder

FOLDER: Final = "spool"


class SpoolEntry(NamedTuple):
    """
    The outcome of one task run, saved on disk until the worker has reported it to its node.

    Each API call that reports it is stored as an operation name and its arguments.

    Attributes:
        records: Idempotent calls, such as recording the run's cost.
        final: The call that ends the claim on the task, if one is needed.
    """

    session: str
    task: str
    attempt: int
    records: list[tuple[str, dict[str, Any]]]
    final: tuple[str, dict[str, Any]] | None


def save(home: Path, worker: Process, entry: SpoolEntry) -> Path:
    """Durably save a task run's unreported outcome, and return the file. Raises OSError."""
    folder = home / FOLDER
    folder.mkdir(mode=0o700, exist_ok=True)
    path = folder / f"{worker.text()}+{entry.task}-{entry.attempt}.json"
    partial = path.with_suffix(".partial")
    try:
        with partial.open("w") as file:
            json.dump(entry._asdict(), file)
            file.flush()
            full_fsync(file.fileno())
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)
    sync_folder(folder)
    return path


def files(home: Path) -> Iterator[tuple[Process, Path]]:
    """Yield (worker process, path) for each saved task outcome that is not reported yet."""
    with suppress(FileNotFoundError):
        for path in sorted((home / FOLDER).iterdir()):
            if worker := read_process(path.name.partition("+")[0]):
                yield worker, path


def contains(home: Path, task: str, attempt: int) -> bool:
    return any((home / FOLDER).glob(f"*+{task}-{attempt}.json"))


def load(path: Path) -> SpoolEntry | None:
    """Read a task run's saved outcome; None if its worker died before writing all of it."""
    try:
        return SpoolEntry(**json.loads(path.read_bytes()))
    except (ValueError, TypeError):
        return None
