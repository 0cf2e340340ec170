"""
A `mesh work` or `mesh land` that runs as a service: its saved definition, and its supervisor.

The supervisor waits for the node, runs the command once, and then replaces itself with a new one.
An upgrade ends with a restart of the node, so after such a restart the supervisor lets the command
finish its tasks. The next supervisor and command have the new code.
"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Final

from attrs import asdict, define, frozen

from mesh.core.errors import MeshError, NotFound, StorageError
from mesh.observe.masking import Masker
from mesh.storage import setup_notices
from mesh.storage.home import Home
from mesh.storage.worker_registry import Registration, registrations

POLL_S: Final = 1.0
#: The pause after the command has failed, so that a refused login is not hammered.
FAILED_PAUSE_S: Final = 60.0
#: A lander that has run this long has passed its start-up checks, unless the network hangs.
SETTLED_S: Final = 10.0
#: At a start, a log beyond this size becomes `NAME.log.1`.
LOG_BYTES_MAX: Final = 8 * 1024 * 1024
_FOLDER: Final = "services"
_TAIL_BYTES: Final = 2_000

WAITING: Final = "waiting for the node"
STARTING: Final = "starting"
RUNNING: Final = "running"
FINISHING: Final = "finishing its tasks before a restart"
DRAINED: Final = "drained until the node restarts"
FAILED: Final = "failed"


@frozen
class Definition:
    """What a service runs: `mesh ARGUMENTS` in *folder*, with these further variables."""

    folder: str
    arguments: list[str]
    environment: dict[str, str]


@frozen
class ServiceFiles:
    """The files of the service *name* in a home. Only the home's owner can read them."""

    home: Path
    name: str

    @classmethod
    def all_in(cls, home: Path) -> list[ServiceFiles]:
        return [cls(home, path.stem) for path in sorted((home / _FOLDER).glob("*.json"))]

    def path(self, suffix: str) -> Path:
        return self.home / _FOLDER / f"{self.name}.{suffix}"

    def load(self) -> Definition:
        try:
            return Definition(**json.loads(self.path("json").read_bytes()))
        except FileNotFoundError:
            raise NotFound(
                f"no service is named {self.name!r:.60}", hint="list them: mesh service status"
            ) from None
        except (OSError, ValueError, TypeError) as error:
            raise StorageError(
                f"cannot read {self.path('json')}: {error}", hint="install the service again"
            ) from error

    def save(self, definition: Definition) -> None:
        """Raises OSError."""
        path = self.path("json")
        owner = self.home.stat()
        path.parent.mkdir(mode=0o700, exist_ok=True)
        self.delete()
        path.touch(mode=0o600, exist_ok=False)
        path.write_text(json.dumps(asdict(definition), indent=2))
        for made in (path.parent, path) if os.geteuid() == 0 else ():
            os.chown(made, owner.st_uid, owner.st_gid, follow_symlinks=False)

    def delete(self) -> None:
        """Delete all but the log."""
        for suffix in ("json", "state"):
            self.path(suffix).unlink(missing_ok=True)
        self.note_failure(None)

    def note_failure(self, why: str | None) -> None:
        """Tell the node that the command fails, or with None that it no longer does."""
        hint = f"see `mesh service status {self.name}` there; it is tried again every minute"
        notice = setup_notices.Notice(f"the service {self.name} fails: {why}", hint)
        with suppress(OSError):
            path = setup_notices.path_of(self.home, self.name, setup_notices.SERVICES)
            setup_notices.write(path, notice if why else None, time.time_ns() // 1_000_000)

    def state(self) -> str:
        try:
            return self.path("state").read_text()
        except OSError:
            return ""

    def set_state(self, state: str) -> None:
        with suppress(OSError):
            self.path("state").write_text(state)

    def open_log(self) -> IO[bytes]:
        with suppress(FileNotFoundError):
            if self.path("log").stat().st_size > LOG_BYTES_MAX:
                self.path("log").replace(self.path("log.1"))
        return self.path("log").open("ab", buffering=0)

    def last_output(self) -> str:
        """Return the end of what the command has printed since its last start."""
        try:
            with self.path("log").open("rb") as log:
                log.seek(max(0, log.seek(0, os.SEEK_END) - _TAIL_BYTES))
                text = log.read().decode(errors="replace")
        except OSError:
            return ""
        return text.rpartition(f" {STARTING} ---\n")[2].strip()


@define
class Supervisor:
    """Runs a service's command once. *mesh* is the command line that starts this program."""

    files: ServiceFiles
    mesh: Sequence[str]
    stopping: threading.Event
    #: Identifies the run of the node with which the command was started.
    _node: int | None = None

    def run(self) -> None:
        definition = self.files.load()
        self._wait(WAITING, self._is_node_new)
        if self.stopping.is_set():
            return
        self._node = self._socket_time()
        self.files.set_state(STARTING)
        with self.files.open_log() as log:
            log.write(f"--- {time.strftime('%Y-%m-%d %H:%M:%S')} {STARTING} ---\n".encode())
            try:
                code = self._run_command(definition, log)
            except OSError as error:
                log.write(f"cannot start in {definition.folder}: {error}\n".encode())
                code = 1
        deadline_s = time.monotonic() + FAILED_PAUSE_S
        if code and not self.stopping.is_set() and not self._is_node_new():
            last = Masker(definition.environment).mask(self.files.last_output()).rpartition("\n")[2]
            self.files.note_failure(f"{last} (exit code {code})")
            self._wait(FAILED, lambda: self._is_node_new() or time.monotonic() >= deadline_s)
        else:
            self._wait(DRAINED, self._is_node_new)

    def _run_command(self, definition: Definition, log: IO[bytes]) -> int:
        is_worker = definition.arguments[0] == "work"
        settled_s = time.monotonic() + SETTLED_S
        with subprocess.Popen(  # noqa: S603 - the user's own command
            (*self.mesh, "--home", str(self.files.home), *definition.arguments),
            cwd=definition.folder,
            env={**os.environ, **definition.environment, "PWD": definition.folder},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        ) as command:

            def has_ended() -> bool:
                return command.poll() is not None

            def registration() -> Registration | None:
                listed = registrations(self.files.home)
                return next((entry for entry in listed if entry.process.pid == command.pid), None)

            def has_started() -> bool:
                return bool(registration()) if is_worker else time.monotonic() >= settled_s

            self._wait(STARTING, lambda: has_ended() or has_started())
            if not has_ended():
                self.files.note_failure(None)
            self._wait(RUNNING, lambda: has_ended() or self._is_node_new())
            if worker := registration():
                worker.drain()
                self._wait(FINISHING, has_ended)
            # A lander loses only the check that it is running.
            command.terminate()
            return command.wait()

    def _wait(self, state: str, condition: Callable[[], bool]) -> None:
        if self.stopping.is_set() or condition():
            return
        self.files.set_state(state)
        while not (self.stopping.wait(POLL_S) or condition()):
            pass

    def _socket_time(self) -> int | None:
        with suppress(MeshError, OSError):
            if path := Home(self.files.home).find_socket():
                return path.stat().st_mtime_ns
        return None

    def _is_node_new(self) -> bool:
        """Whether a node is listening that was started after the command."""
        if self._socket_time() in {None, self._node}:
            return False
        with suppress(MeshError), socket.socket(socket.AF_UNIX) as probe:
            probe.settimeout(POLL_S)
            return probe.connect_ex(str(Home(self.files.home).find_socket())) == 0
        return False
