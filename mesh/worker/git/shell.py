"""Running the user's set-up and check commands."""

from __future__ import annotations

import os
import threading
import time
from pathlib import Path
from typing import Final

from attrs import field, frozen

from mesh.core.errors import Unavailable
from mesh.observe.masking import Masker
from mesh.worker.git.process import REDIRECTING
from mesh.worker.plain import Tail
from mesh.worker.process import SupervisedProcess
from mesh.worker.watchdog import Watchdog

#: The end of a command's output that is kept.
OUTPUT_BYTES_MAX: Final = 256 * 1024
#: The default time limit of one command.
TIMEOUT_S: Final = 1_800


def mask(text: str) -> str:
    """Return *text* with secrets hidden: those in the environment, and well-known key formats."""
    return Masker(os.environ).mask(text)


@frozen
class ShellResult:
    """The exit code and output, secrets hidden, of a shell command; *code* is None on timeout."""

    command: str
    code: int | None
    output: str

    @property
    def has_failed(self) -> bool:
        return self.code != 0

    @property
    def ending(self) -> str:
        return "timed out" if self.code is None else f"exited with {self.code}"


@frozen
class Shell:
    """Runs shell commands, and kills their child processes when they or this process end."""

    timeout_s: float = TIMEOUT_S
    stopping: threading.Event = field(factory=threading.Event)
    _watchdog: Watchdog = field(factory=Watchdog)

    def run(self, command: str, folder: Path) -> ShellResult:
        """Run *command* with `sh -c` in *folder*. Raises Unavailable if the worker is stopped."""
        marker, output = f"shell-{os.getpid()}-{threading.get_ident()}", Tail(OUTPUT_BYTES_MAX)
        environment = {name: value for name, value in os.environ.items() if name not in REDIRECTING}
        self._watchdog.guard(marker)
        process = SupervisedProcess(
            ("sh", "-c", command),
            folder=folder,
            environment=environment,
            marker=marker,
            on_output=lambda _, text: output.add(text),
        )
        deadline_s, has_exited = time.monotonic() + self.timeout_s, False
        try:
            self._watchdog.guard(marker, process.leader)
            while not (has_exited or self.stopping.is_set()) and time.monotonic() < deadline_s:
                has_exited = process.wait()
        finally:
            code = process.terminate()
            self._watchdog.guard(marker)
        if self.stopping.is_set():
            raise Unavailable(f"the command `{mask(command)}` was interrupted by a shutdown")
        return ShellResult(command, code if has_exited else None, mask(output.text()))

    def close(self) -> None:
        self._watchdog.close()
