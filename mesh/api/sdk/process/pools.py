"""
Pools of threads and of processes, whose workers do not know for which task they work.

A pool's process cannot see its parent's runs. So a process locks one byte of a file while it has
any, and its children test that lock. An environment variable would miss the pools that were started
earlier, and the lock ends with its process.

A pool's thread may have inherited the context of the handler that happened to start it. It would
then store every later task's steps in that handler's task. So no thread inherits a task.
"""

from __future__ import annotations

import contextvars
import fcntl
import os
import sys
import threading
from contextlib import suppress
from functools import cache, wraps
from typing import Final
lazy import tempfile

#: The names of the SDK's context variables begin with this.
_PREFIX: Final = "mesh "
#: The descriptor that has this process's lock, while it has runs.
_locked: Final[list[int]] = []


def _open_lock_file() -> int:
    path = f"{tempfile.gettempdir()}/mesh-runs-{os.getuid()}.lock"
    return os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)


def tell_children(*, has_runs: bool) -> None:
    with suppress(OSError):
        if _locked:
            os.close(_locked.pop())
        if has_runs:
            _locked.append(_open_lock_file())
            fcntl.lockf(_locked[0], fcntl.LOCK_EX | fcntl.LOCK_NB, 1, os.getpid())


def has_parent_with_runs() -> bool:
    """
    Whether `multiprocessing` has started this process for one that is running a task.

    Ask only while this process has no runs, since closing the file drops its own lock too.
    """
    processes = sys.modules.get("multiprocessing.process")
    parent = processes and processes.parent_process()
    if parent is None:
        return False
    with suppress(OSError), os.fdopen(_open_lock_file(), "rb") as file:
        try:
            fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB, 1, parent.pid)
        except BlockingIOError, PermissionError:
            return True
    return False


@cache
def keep_threads_from_inheriting() -> None:
    """
    Start new threads without the SDK's context variables, even in a free-threaded build.

    That cannot be done later, since a copy of an inherited context looks like one that was passed.
    """
    if not sys.flags.thread_inherit_context:
        return
    start = threading.Thread.start

    @wraps(start)
    def start_without_task(thread: threading.Thread) -> None:
        context = contextvars.Context()
        for variable, value in contextvars.copy_context().items():
            if not variable.name.startswith(_PREFIX):
                context.run(variable.set, value)
        context.run(start, thread)

    threading.Thread.start = start_without_task  # type: ignore[method-assign,assignment]
