"""
The watchdog: a small process that kills a worker's commands if the worker dies.

It reads a pipe that only the worker holds open. Each line names a job's session and the command
that the job is running, if any. The pipe closes when the worker ends, however that happens.
"""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path

from mesh.core.sessions import Process, read_process
from mesh.observe.process_tree import WORKER_MARKER, ProcessTree


class Watchdog:
    """
    A handle to the watchdog process, which kills a worker's commands if the worker dies.

    That process is started on first use, and again if it was killed.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._process: subprocess.Popen[bytes] | None = None
        self._leaders: dict[str, Process | None] = {}

    def guard(self, session: str, leader: Process | None = None) -> None:
        """
        Register OS processes for the watchdog to kill if this `mesh work` process dies.

        They are all processes with `MESH_WORKER` set to *session* in their environment, and all in
        the POSIX session of the process *leader*.
        """
        with self._lock:
            self._leaders[session] = leader
            changed = [session]
            if self._process is None or self._process.poll() is not None:
                self._process, changed = _start(), list(self._leaders)
            assert self._process.stdin is not None
            with suppress(BrokenPipeError):
                for name in changed:
                    process = self._leaders[name]
                    self._process.stdin.write(f"{name} {process and process.text()}\n".encode())

    def close(self) -> None:
        """End the watchdog process, which first kills any remaining commands, and wait for it."""
        with self._lock:
            if self._process is not None:
                self._process.communicate()
                self._process = None


def _start() -> subprocess.Popen[bytes]:
    root = str(Path(__file__).parents[2])
    program = f"import sys; sys.path.insert(0, {root!r}); from {__name__} import main; main()"
    return subprocess.Popen(  # noqa: S603 - this module
        (sys.executable, "-P", "-c", program),
        bufsize=0,
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        cwd="/",
        env={name: value for name, value in os.environ.items() if name != WORKER_MARKER},
        start_new_session=True,
    )


def main() -> None:
    """Read process trees to guard from standard input, and kill them when that pipe closes."""
    trees = {}
    for line in sys.stdin:
        session, _, leader = line.strip().partition(" ")
        trees[session] = ProcessTree.of_worker(session, read_process(leader))
    for tree in trees.values():
        tree.terminate(grace_s=0)
