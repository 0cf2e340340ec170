"""Running one command: streaming its output and ending its whole process tree."""

from __future__ import annotations

import codecs
import os
import selectors
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Final

from mesh.core.sessions import Process
from mesh.observe.process_tree import WORKER_MARKER, ProcessTree
from mesh.observe.processes import identity, own_start, shows_variables
from mesh.worker.protocols import Stream

#: Variables that would point git at another repository, as they do inside a hook.
REDIRECTING: Final = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_COMMON_DIR")
_READ_BYTES: Final = 64 * 1024
_POLL_S: Final = 0.2
#: How often the command's descendants are noted, on a system that hides their marker.
_REMEMBER_S: Final = 1.0
#: Reads after the tree has ended. A process that escaped it could write for ever.
_FINAL_READS_MAX: Final = 64


def os_bytes(text: str) -> bytes:
    """Encode *text* for another program: in the locale's encoding, or else in UTF-8."""
    try:
        return os.fsencode(text)
    except UnicodeEncodeError:
        return text.encode(errors="surrogateescape")


class SupervisedProcess:
    """
    A subprocess in its own POSIX session, whose whole process tree can be terminated.

    *marker* is put in its environment and must be unique among running commands: `terminate` ends
    every process that has it. *on_output* receives decoded text in the thread that calls `wait` or
    `terminate`. With *keeps_terminal* it stays in this session, so that it can prompt the user.

    Raises:
        OSError: The command could not be started.
    """

    def __init__(
        self,
        argv: Sequence[str],
        *,
        folder: Path,
        environment: Mapping[str, str],
        marker: str,
        stdin: bytes = b"",
        on_output: Callable[[Stream, str], None],
        keeps_terminal: bool = False,
    ) -> None:
        self._process = subprocess.Popen(  # noqa: S603 - the user's own command
            argv,
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            cwd=folder,
            env={**environment, "PWD": str(folder), WORKER_MARKER: marker},
            start_new_session=not keeps_terminal,
        )
        self.leader: Process = identity(self._process.pid)
        self._tree = ProcessTree.of_worker(marker, self.leader)._replace(since=own_start())
        self._remember_at_s = time.monotonic()
        self._on_output = on_output
        self._selector = selectors.DefaultSelector()
        for name, pipe in (("stdout", self._process.stdout), ("stderr", self._process.stderr)):
            assert pipe is not None
            # Output cannot be refused, so a byte that is not UTF-8 is kept as its escape.
            decoder = codecs.getincrementaldecoder("utf-8")(errors="backslashreplace")
            self._selector.register(pipe, selectors.EVENT_READ, (name, pipe, decoder))
        # A pipe, because a file needs disk space; a thread, because the command need not read it.
        threading.Thread(target=_send, args=(self._process.stdin, stdin), daemon=True).start()

    def wait(self, timeout_s: float = _POLL_S) -> bool:
        """Read output for at most *timeout_s*; return whether the command itself has exited."""
        if time.monotonic() >= self._remember_at_s + _REMEMBER_S and not shows_variables():
            self._tree, self._remember_at_s = self._tree.remembering(), time.monotonic()
        if self._selector.get_map():
            self._read(timeout_s)
        else:
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(timeout_s)
        return self._process.poll() is not None

    def terminate(self) -> int:
        """End the command and its descendants, read the last output, and return the exit code."""
        self._tree.terminate(wait=self._read_for)
        for _ in range(_FINAL_READS_MAX):
            if not self._read(0):
                break
        for key in list(self._selector.get_map().values()):
            key.data[1].close()
        self._selector.close()
        exit_code = self._process.poll()
        return -9 if exit_code is None else exit_code

    def _read_for(self, duration_s: float) -> None:
        deadline_s = time.monotonic() + duration_s
        while (left_s := deadline_s - time.monotonic()) > 0:
            self._read(left_s)

    def _read(self, timeout_s: float) -> bool:
        ready = self._selector.select(timeout_s)
        for key, _ in ready:
            name, pipe, decoder = key.data
            data = os.read(key.fd, _READ_BYTES)
            if not data:
                self._selector.unregister(pipe)
                pipe.close()
            if text := decoder.decode(data, final=not data):
                self._on_output(name, text)
        return bool(ready)


def _send(pipe: IO[bytes], data: bytes) -> None:
    with suppress(OSError), pipe:
        rest = memoryview(data)
        while rest:
            rest = rest[pipe.write(rest) :]
