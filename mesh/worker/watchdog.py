"""
The watchdog: a small process that kills a worker's commands if the worker dies.

It reads a pipe that only the worker holds open. Each line names a job's session and the command
that the job is running, if any, or a folder to delete at the end. The pipe closes when the worker
ends, however that happens.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path

from mesh.core.sessions import Process, read_process
from mesh.observe.process_tree import WORKER_MARKER, ProcessTree
from worknode_mesh import PRELUDE


class Watchdog:
    """
    A handle to the watchdog process, which kills a worker's commands if the worker dies.

    That process is started on first use, and again if it was killed.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._process: subprocess.Popen[bytes] | None = None
        self._lines: dict[str, str] = {}

    def guard(self, session: str, leader: Process | None = None) -> None:
        """
        Register OS processes for the watchdog to kill if this `mesh work` process dies.

        They are all processes with `MESH_WORKER` set to *session* in their environment, and all in
        the POSIX session of the process *leader*.
        """
        self._send(session, f"{session} {leader and leader.text()}")

    def delete_at_end(self, folder: Path) -> None:
        """Have the absolute path *folder* deleted when this process closes the watchdog or dies."""
        self._send(str(folder), str(folder))

    def _send(self, key: str, line: str) -> None:
        with self._lock:
            self._lines[key] = line
            changed = [key]
            if self._process is None or self._process.poll() is not None:
                self._process, changed = _start(), list(self._lines)
            assert self._process.stdin is not None
            with suppress(BrokenPipeError):
                for name in changed:
                    self._process.stdin.write(f"{self._lines[name]}\n".encode())

    def close(self) -> None:
        """End the watchdog process, which first kills any remaining commands, and wait for it."""
        with self._lock:
            if self._process is not None:
                self._process.communicate()
                self._process = None


def _start() -> subprocess.Popen[bytes]:
    program = f"{PRELUDE}; from {__name__} import main; main()"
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
    folders = []
    for line in sys.stdin:
        if line.startswith("/"):
            folders.append(Path(line.strip()))
            continue
        session, _, leader = line.strip().partition(" ")
        trees[session] = ProcessTree.of_worker(session, read_process(leader))
    for tree in trees.values():
        tree.terminate(grace_s=0)
    for folder in folders:
        delete_folder(folder)


def delete_folder(folder: Path) -> None:
    """Delete *folder*, even if a command has left folders in it that cannot be written."""
    shutil.rmtree(folder, ignore_errors=True)
    if folder.exists():
        subprocess.run(("chmod", "-R", "u+rwx", folder), capture_output=True, check=False)  # noqa: S603, S607
        shutil.rmtree(folder, ignore_errors=True)
