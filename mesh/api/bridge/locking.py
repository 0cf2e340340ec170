"""The lock beside a JSON store, as Claude Flow's own tools take it, and how one is written."""

from __future__ import annotations

import json
import os
import platform
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from mesh.core.errors import Unavailable
from mesh.storage.fsync import full_fsync

#: Who has held a lock for longer is gone. Source: Claude Flow 3.77.
STALE_S: Final = 30.0
#: How long a lock is waited for; its holders have it for milliseconds.
WAIT_S_MAX: Final = 10.0
_AGAIN_S: Final = 0.01


@contextmanager
def locked(path: Path) -> Iterator[None]:
    """
    Hold `PATH.lock` within the block.

    Raises:
        Unavailable: Somebody else holds it all the time.
    """
    lock, until_s = path.with_name(f"{path.name}.lock"), time.monotonic() + WAIT_S_MAX
    while not _take(lock):
        if time.monotonic() > until_s:
            raise Unavailable(f"{lock} is held by another program", hint="it is tried again")
        time.sleep(_AGAIN_S)
    try:
        yield
    finally:
        lock.unlink(missing_ok=True)


def _take(lock: Path) -> bool:
    said = {
        "pid": os.getpid(),
        "acquiredAt": datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z"),
        "host": platform.node(),
        "platform": platform.system().lower(),
    }
    try:
        file = os.open(lock, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o644)
    except FileExistsError:
        _remove_stale(lock)
        return False
    with os.fdopen(file, "w", encoding="utf-8") as written:
        json.dump(said, written)
    return True


def _remove_stale(lock: Path) -> None:
    gone = lock.with_name(f"{lock.name}.{os.getpid()}.stale")
    with suppress(FileNotFoundError):
        found = lock.stat()
        if time.time() - found.st_mtime > STALE_S:
            lock.rename(gone)
            if gone.stat().st_ino != found.st_ino:
                # Somebody else was faster, and this one is a new lock.
                with suppress(FileExistsError):
                    os.link(gone, lock)
            gone.unlink()


def write_whole(path: Path, document: Any) -> None:
    """Put a document in the place of the one before, so that nobody ever reads half of it."""
    new = path.with_name(f"{path.name}.{os.getpid()}.tmp")
    with new.open("w", encoding="utf-8") as file:
        json.dump(document, file, ensure_ascii=False, indent=2)
        file.flush()
        full_fsync(file.fileno())
    new.replace(path)
