"""
The registry of this machine's workers: one file per `mesh work` process, in `HOME/workers/`.

A worker's file (`registry_file`) holds the reason why the worker has paused, if it has.
The file `stopped` says why a worker gave up, until the next one starts.
"""

from __future__ import annotations

import time
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

from crdt.classes import frozen
from mesh.core.sessions import Process, read_process
from mesh.storage.registry_file import ACTIVE, RegistryFile

FOLDER: Final = "workers"
_STOPPED: Final = "stopped"
_TIME_FORMAT: Final = "%Y-%m-%dT%H:%M:%SZ"


@frozen
class Registration(RegistryFile):
    """The file by which a running `mesh work` process is listed on its machine."""

    home: Path
    process: Process

    def _path(self, suffix: str) -> Path:
        return self.home / FOLDER / f"{self.process.text()}{suffix}"

    def write(self, pause_reason: str = "") -> None:
        """Create or update the worker's registry file, with any pause reason. Raises OSError."""
        (self.home / FOLDER).mkdir(mode=0o700, exist_ok=True)
        self._path(ACTIVE).write_bytes(pause_reason.encode(errors="replace"))

    def pause_reason(self) -> str:
        try:
            return self._path(ACTIVE).read_bytes().decode(errors="replace")
        except OSError:
            return ""


def timed_reason(reason: str, resumes_at_s: float) -> str:
    """Return the pause reason of a worker that knows when it resumes."""
    return f"until {time.strftime(_TIME_FORMAT, time.gmtime(resumes_at_s))}: {reason}"


def resumes_at_ms(reason: str) -> int | None:
    """Return the time of a `timed_reason`; None for any other."""
    try:
        at = datetime.strptime(reason.partition(": ")[0], f"until {_TIME_FORMAT}")  # noqa: DTZ007
    except ValueError:
        return None
    return 1_000 * int(at.replace(tzinfo=UTC).timestamp())


def registrations(home: Path) -> list[Registration]:
    """Return the workers registered in a home, including killed ones not removed."""
    processes = {read_process(path.stem) for path in (home / FOLDER).glob("*")}
    return [Registration(home, process) for process in sorted(filter(None, processes))]


class Stop(NamedTuple):
    """Why and when a worker of this machine gave up; `hint` is the next step."""

    reason: str
    hint: str
    at_ms: int


def record_stop(home: Path, reason: str, hint: str) -> None:
    with suppress(OSError):
        (home / FOLDER).mkdir(mode=0o700, exist_ok=True)
        (home / FOLDER / _STOPPED).write_bytes(f"{hint}\n{reason}".encode(errors="replace"))


def clear_stop(home: Path) -> None:
    with suppress(OSError):
        (home / FOLDER / _STOPPED).unlink()


def last_stop(home: Path) -> Stop | None:
    path = home / FOLDER / _STOPPED
    with suppress(OSError):
        hint, _, reason = path.read_bytes().decode(errors="replace").partition("\n")
        if hint:
            return Stop(reason, hint, path.stat().st_mtime_ns // 1_000_000)
    return None
