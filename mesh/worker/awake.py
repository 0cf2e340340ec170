"""Keeping the machine from going to sleep while a worker or lander has work."""

from __future__ import annotations

import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from attrs import define

from mesh.core.errors import MeshError

#: How often to look for work. No system sleeps after less than a minute of idleness.
POLL_S: Final = 15.0
#: How long the machine stays awake after the last work, so that a review leaves no gap.
LINGER_S: Final = 120.0
_END_S_MAX: Final = 2.0


def inhibitors() -> list[Sequence[str]]:
    """
    Return the commands that can keep this machine awake, best first.

    Each lasts until its input is closed, so it also ends if the worker is killed.
    """
    if sys.platform == "darwin":
        return [("caffeinate", "-i", "cat")]
    if not (shutil.which("systemd-inhibit") and Path("/run/systemd/system").is_dir()):
        return []
    # Desktops honour only `sleep`, which a remote session or a service may not be allowed.
    return [
        ("systemd-inhibit", f"--what={what}", "--who=mesh", "--why=Tasks are running", "cat")
        for what in ("idle:sleep", "idle")
    ]


@define
class Inhibitor:
    """Holds the first of *commands* that works. *note* is told if none does."""

    commands: list[Sequence[str]]
    note: Callable[[str], None]
    _process: subprocess.Popen[bytes] | None = None

    def hold(self) -> None:
        if self._process is not None and self._process.poll() is not None:
            self._give_up(self.release())
        while self._process is None and self.commands:
            try:
                self._process = subprocess.Popen(  # noqa: S603 - a fixed list
                    self.commands[0],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.PIPE,
                    start_new_session=True,
                )
            except OSError as error:
                self._give_up(str(error))

    def release(self) -> str:
        """Let the machine sleep; return the command's error output."""
        process, self._process = self._process, None
        if process is None:
            return ""
        with process:
            try:
                return process.communicate(timeout=_END_S_MAX)[1].decode(errors="replace")
            except subprocess.TimeoutExpired:
                process.kill()
                return ""

    def _give_up(self, reason: str) -> None:
        program = self.commands.pop(0)[0]
        if not self.commands:
            self.note(f"this machine may go to sleep: {program} failed: {reason.strip()[:200]}")


@contextmanager
def kept_awake(has_work: Callable[[], bool], note: Callable[[str], None]) -> Iterator[None]:
    """Keep the machine awake whenever *has_work* says so, which is called from another thread."""
    inhibitor = Inhibitor(inhibitors(), note)
    ended = threading.Event()

    def watch() -> None:
        until_s = 0.0
        while inhibitor.commands and not ended.is_set():
            with suppress(MeshError):
                until_s = time.monotonic() + LINGER_S if has_work() else until_s
            if time.monotonic() < until_s:
                inhibitor.hold()
            else:
                inhibitor.release()
            ended.wait(POLL_S)
        inhibitor.release()

    thread = threading.Thread(target=watch, daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join(_END_S_MAX)
