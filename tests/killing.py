"""Killing a process that is not the test's child."""

import os
import signal
import time
from contextlib import suppress
from pathlib import Path

from mesh.observe.processes import inspect_process

EXIT_S_MAX = 60


def kill(pid):
    """Send SIGKILL and wait for the exit: until then the process holds its sockets and locks."""
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)
    deadline_s = time.monotonic() + EXIT_S_MAX
    while not _has_exited(pid):
        assert time.monotonic() < deadline_s, f"process {pid} survived SIGKILL"
        time.sleep(0.005)


def _has_exited(pid):
    # A process is shown as a zombie as soon as its first thread has exited.
    try:
        threads = len(list(Path(f"/proc/{pid}/task").iterdir()))
    except OSError:
        threads = 0
    found = inspect_process(pid)
    return found is None or (found.is_over and threads <= 1)
