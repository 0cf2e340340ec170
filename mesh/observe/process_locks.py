"""
Process locks: how a node knows that a worker in another container is alive.

Containers that share a home have their own process ids, so the node cannot look such a worker up.
Each worker therefore locks a file in the home that is named after its process. The kernel drops
the lock when the process ends. Unlike a connection, the lock outlasts a restart of the node.

These are POSIX locks, which a forked child does not inherit. A process loses one by closing any
descriptor of the file, so it never opens a file that it has locked.
"""

from __future__ import annotations

import fcntl
import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from mesh.core.errors import Conflict
from mesh.core.sessions import Process

_SUFFIX: Final = ".alive"
#: Testing a lock holds it for an instant, so taking one is tried this often.
_TRIES_MAX: Final = 40
_RETRY_S: Final = 0.005
#: A younger file may be about to be locked.
_STALE_S: Final = 60.0

#: The homes in which `is_locked` looks, each as often as it is watched.
_watched: Final[list[Path]] = []
#: This process's locks: the descriptor, and the number of its users.
_held: Final[dict[Path, tuple[int, int]]] = {}
_changing = threading.Lock()


def _forget_after_fork() -> None:
    global _changing  # noqa: PLW0603 - another thread may have held it
    _changing = threading.Lock()
    _held.clear()


os.register_at_fork(after_in_child=_forget_after_fork)


def _path(home: Path, process: Process) -> Path:
    return home / "run" / f"{process.text()}{_SUFFIX}"


@contextmanager
def showing_alive(home: Path, process: Process) -> Iterator[None]:
    """
    Hold the lock of this *process* in *home* during the block. Blocks may overlap.

    A home that cannot be written gets no lock; the node then goes by the process id alone.

    Raises:
        Conflict: A process of another container has the same id and start time.
    """
    path = _path(home, process)
    with _changing:
        descriptor, users = _held.get(path) or (_lock(path, process), 0)
        if descriptor is not None:
            _held[path] = descriptor, users + 1
    try:
        yield
    finally:
        if descriptor is not None:
            _release(path)


def _lock(path: Path, process: Process) -> int | None:
    try:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    except OSError:
        return None
    for _ in range(_TRIES_MAX):
        try:
            fcntl.lockf(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError, PermissionError:
            time.sleep(_RETRY_S)
        except OSError:
            os.close(descriptor)
            return None
        else:
            return descriptor
    os.close(descriptor)
    raise Conflict(
        f"a worker in another container has the same process id and start time, {process.text()}",
        hint="start this one again",
    )


def _release(path: Path) -> None:
    with _changing:
        descriptor, users = _held.pop(path, (None, 0))
        if descriptor is None:
            return  # It belongs to the process that this one was forked from.
        if users > 1:
            _held[path] = descriptor, users - 1
            return
        with suppress(OSError):
            path.unlink()
        os.close(descriptor)


@contextmanager
def watching(home: Path) -> Iterator[None]:
    """Have `is_locked`, and so `is_running`, honour the locks in *home* during the block."""
    _watched.append(home)
    try:
        yield
    finally:
        _watched.remove(home)


def is_locked(process: Process) -> bool:
    """Whether *process* holds its lock in a watched home."""
    # A caller names the process, and the name must not lead out of the folder.
    if "/" in process.began or not process.began.isprintable():
        return False
    return any(_is_held(_path(home, process)) for home in tuple(_watched))


def _is_held(path: Path) -> bool:
    if path in _held:
        return True
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    except OSError:
        return False
    try:
        fcntl.lockf(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError | PermissionError)
    finally:
        os.close(descriptor)
    return False


def remove_stale(home: Path) -> None:
    """Delete the files that killed workers have left."""
    for path in (home / "run").glob(f"*{_SUFFIX}"):
        with suppress(OSError):
            if path.stat().st_mtime < time.time() - _STALE_S and not _is_held(path):
                path.unlink()
