"""
The spool: outcomes of attempts that the node has not acknowledged yet, in `HOME/spool/`.

A worker writes the entry before it reports the outcome, and removes it afterwards. If the worker
ends in between, the node's claim reaper delivers the entry instead of releasing the task.

`uploads/` has the evidence that the node could not store, until it has been sent again.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from mesh.core.errors import MeshError, Precondition, StorageError
from mesh.core.sessions import Process, read_process
from mesh.storage.replacing import replace_file

FOLDER: Final = "spool"
_UPLOADS: Final = "uploads"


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
    path = home / FOLDER / f"{worker.text()}+{entry.task}-{entry.attempt}.json"
    write_durably(path, json.dumps(entry._asdict()))
    return path


def may_pass(error: MeshError | OSError) -> bool:
    """Whether an upload may succeed later: the node is down or busy, or lacks space or quota."""
    if isinstance(error, OSError):
        return True
    return error.retryable or error.code in {StorageError.code, Precondition.code}


def save_upload(home: Path, upload: Mapping[str, Any]) -> None:
    """Durably save the arguments of a `file_upload` that has failed. Raises OSError."""
    text = json.dumps(upload)
    write_durably(
        home / FOLDER / _UPLOADS / f"{hashlib.sha256(text.encode()).hexdigest()}.json", text
    )


def upload_files(home: Path) -> list[Path]:
    """Return the saved uploads, oldest first. Raises FileNotFoundError if one is just removed."""
    found = (home / FOLDER / _UPLOADS).glob("*.json")
    return sorted(found, key=lambda path: path.stat().st_mtime_ns)


def write_durably(path: Path, text: str) -> None:
    """Replace a file in a folder of the home atomically. Raises OSError."""
    for folder in (path.parent.parent, path.parent):
        folder.mkdir(mode=0o700, exist_ok=True)
    replace_file(path, text, is_durable=True)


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
    except ValueError, TypeError:
        return None
