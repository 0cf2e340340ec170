"""Locking and atomic writing of a JSON store, compatible with Claude Flow's own tools."""

from __future__ import annotations

import json
import os
import platform
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from mesh.core.errors import Unavailable

#: A lock older than this is stale. Source: Claude Flow 3.77.
STALE_S: Final = 30.0
#: The timeout for acquiring a lock, which is normally held for milliseconds.
WAIT_S_MAX: Final = 10.0
_RETRY_S: Final = 0.01


@contextmanager
def locked(path: Path) -> Iterator[None]:
    """
    Hold the lock file `PATH.lock` during the block, to edit the JSON task file *path* safely.

    Claude Flow, the agent orchestrator that owns the file, takes the same lock.

    Raises:
        Unavailable: Another program held the lock for the whole timeout.
    """
    lock = path.with_name(f"{path.name}.lock")
    until_s = time.monotonic() + WAIT_S_MAX
    while not _try_acquire(lock):
        if time.monotonic() > until_s:
            raise Unavailable(
                f"timed out waiting for another program to release the lock file {lock}",
                hint="no action is needed: `mesh bridge` retries",
            )
        time.sleep(_RETRY_S)
    try:
        yield
    finally:
        lock.unlink(missing_ok=True)


def _try_acquire(lock: Path) -> bool:
    owner = {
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
    with os.fdopen(file, "w", encoding="utf-8") as stream:
        json.dump(owner, stream)
    return True


def _remove_stale(lock: Path) -> None:
    stale = lock.with_name(f"{lock.name}.{os.getpid()}.stale")
    with suppress(FileNotFoundError):
        stat = lock.stat()
        if time.time() - stat.st_mtime > STALE_S:
            lock.rename(stale)
            if stale.stat().st_ino != stat.st_ino:
                # Another process broke the stale lock first, so this one is a fresh lock.
                with suppress(FileExistsError):
                    os.link(stale, lock)
            stale.unlink()
