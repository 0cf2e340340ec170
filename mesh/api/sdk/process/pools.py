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


@cache
def _lock_file() -> int | None:
    """Open the file once, since closing any descriptor of it would drop this process's lock."""
    with suppress(OSError):
        path = f"{tempfile.gettempdir()}/mesh-runs-{os.getuid()}.lock"
        return os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    return None


def tell_children(*, has_runs: bool) -> None:
    if (file := _lock_file()) is not None:
        with suppress(OSError):
            operation = fcntl.LOCK_EX | fcntl.LOCK_NB if has_runs else fcntl.LOCK_UN
            fcntl.lockf(file, operation, 1, os.getpid())


def has_parent_with_runs() -> bool:
    """Whether `multiprocessing` has started this process for one that is running a task."""
    processes = sys.modules.get("multiprocessing.process")
    parent = processes and processes.parent_process()
    if parent is None or (file := _lock_file()) is None:
        return False
    try:
        fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB, 1, parent.pid)
    except OSError as error:
        return isinstance(error, BlockingIOError | PermissionError)
    fcntl.lockf(file, fcntl.LOCK_UN, 1, parent.pid)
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
