"""The demo's machines: real nodes on this computer, connected over loopback."""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from mesh.api.socket import client
from mesh.storage.home import Home

#: The limit for one step. None takes a tenth of this on an idle machine.
STEP_TIMEOUT_S: Final = 45.0
#: A heartbeat every second instead of every 15, so that a takeover can be watched.
_LOOPBACK: Final = ("--listen", "127.0.0.1:0", "--no-mdns", "--beat", "1")


class DemoFailed(Exception):
    """A step of the demo failed or timed out."""


class Machine:
    """A demo node with its own home and process, and the commands started for it."""

    def __init__(self, name: str, folder: Path) -> None:
        self.name = name
        self.home = folder / name
        self.pid: int | None = None
        self._running: list[subprocess.Popen[bytes]] = []

    def _command(self, *arguments: str) -> list[str]:
        shown = [shlex.quote(word) if len(word) < 40 else f"{word[:12]}…" for word in arguments]
        print(f"  {self.name}$ mesh {' '.join(shown)}", flush=True)
        return [sys.executable, "-m", "cli", "--home", str(self.home), *arguments]

    def mesh(self, *arguments: str) -> Any:
        """Run a `mesh` command with --json for this demo node, and return its result."""
        run = subprocess.run(  # noqa: S603 - our own interpreter, a fixed list
            [*self._command(*arguments), "--json"],
            capture_output=True,
            text=True,
            timeout=STEP_TIMEOUT_S,
            check=False,
        )
        with suppress(OSError, ValueError):
            self.pid = int((self.home / "node.lock").read_text())
        try:
            return json.loads(run.stdout)["data"]
        except ValueError, KeyError:
            raise DemoFailed(
                f"`mesh {arguments[0]}` failed on {self.name}: {run.stderr.strip()}"
            ) from None

    def call(self, operation: str, **arguments: Any) -> Any:
        """Call *operation* on this demo node over its Unix socket, and return the result."""
        path = Home(self.home).find_socket()
        if path is None:
            raise DemoFailed(f"the demo node {self.name} is not running")
        return client.call(path, operation, arguments, warn=print)

    def start(self, *arguments: str, folder: Path | None = None) -> Path:
        """Start a `mesh` command in the background; return the file that receives its output."""
        log = self.home.with_name(f"{self.name}-{len(self._running)}.log")
        paths = [str(Path(__file__).parents[2]), *filter(None, [os.environ.get("PYTHONPATH")])]
        with log.open("wb") as output:
            process = subprocess.Popen(  # noqa: S603 - as above
                self._command(*arguments),
                cwd=folder,
                env={**os.environ, "PYTHONPATH": os.pathsep.join(paths)},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        self._running.append(process)
        return log

    def kill(self) -> None:
        """Kill this demo node and its background commands with SIGKILL."""
        for process in self._running:
            process.kill()
            process.wait()
        if self.pid is not None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGKILL)
        self._running = []
        self.pid = None

    def end(self) -> None:
        """Stop this demo node and its background commands, killing any that do not stop."""
        for process in self._running:
            process.send_signal(signal.SIGINT)
            with suppress(subprocess.TimeoutExpired):
                process.wait(5)
        if self.pid is not None:
            with suppress(Exception):
                self.call("down")
            deadline_s = time.monotonic() + 5.0
            while time.monotonic() < deadline_s and not self._is_stopped():
                time.sleep(0.1)
        self.kill()

    def _is_stopped(self) -> bool:
        try:
            Home(self.home).lock().release()
        except Exception:  # noqa: BLE001 - the node is still running
            return False
        self.pid = None
        return True


def form_mesh(machines: Sequence[Machine]) -> None:
    first, *others = machines
    heading("1. Three nodes on this machine: one creates a mesh, two join by ticket.")
    first.mesh("init", "--name", "demo", "--node-name", first.name)
    first.mesh("up", *_LOOPBACK)
    for machine in others:
        ticket = first.mesh("invite")["ticket"]
        joined = machine.mesh("join", ticket, "--name", machine.name, *_LOOPBACK)
        print(f"     in sync, state {joined['state_hash'][:16]}")


def wait_until_equal(machines: Sequence[Machine]) -> None:
    def are_equal() -> bool:
        return len({machine.call("status")["state_hash"] for machine in machines}) == 1

    wait(are_equal, "the nodes did not converge in time")
    print(f"     {', '.join(machine.name for machine in machines)} have the same state")


def wait(condition: Callable[[], bool], failure: str, limit_s: float = STEP_TIMEOUT_S) -> None:
    deadline_s = time.monotonic() + limit_s
    while not condition():
        if time.monotonic() > deadline_s:
            raise DemoFailed(failure)
        time.sleep(0.2)


def heading(text: str) -> None:
    print(f"\n{text}", flush=True)
