"""
One machine: a home, and the `mesh` command run on it as a user would.

Long sequences of operations go to the node's socket over one connection, as each command does over
its own, because a process for each would take half a second.
"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from attrs import define, field, frozen

from mesh.observe.processes import inspect_process
from mesh.storage import Home
from tests.cli.forked import run_mesh
from tests.killing import kill
from tests.waiting import wait_until

REPOSITORY: Final = Path(__file__).resolve().parents[2]
COMMAND_S_MAX: Final = 90.0
CALL_S_MAX: Final = 40.0


@frozen
class Outcome:
    """The result of one command. `document` is None if standard output was not JSON."""

    code: int
    document: Any
    out: str
    err: str

    @property
    def data(self) -> Any:
        assert self.code == 0 and self.document is not None, self
        assert "error" not in self.document, self
        return self.document["data"]

    @property
    def error(self) -> dict[str, Any]:
        """The command's error, which must be one line with a hint."""
        assert self.code != 0, self
        found: dict[str, Any] = self.document["error"]
        assert set(found) == {"code", "message", "hint", "retryable"}, found
        assert found["message"] and found["hint"], found
        assert self.err.startswith("mesh: ") and self.err.count("\n") == 1, self.err
        assert "Traceback" not in self.err
        return found


class CallFailed(Exception):
    """The node responded with an error."""

    def __init__(self, status: int, error: Mapping[str, Any]) -> None:
        super().__init__(f"{status}: {dict(error)}")
        self.status = status
        self.error = error


@define(eq=False)
class Caller:
    """A connection for sequential operations on a running node; one per thread."""

    _home: Home
    _socket: socket.socket | None = None
    _responses: Any = None

    def __call__(self, name: str, **arguments: Any) -> Any:
        if self._socket is None:
            path = self._home.find_socket()
            assert path is not None, f"{self._home} does not run"
            self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
            self._socket.settimeout(CALL_S_MAX)
            self._socket.connect(str(path))
            self._responses = self._socket.makefile("rb")
        try:
            request = json.dumps({"op": name, "arguments": arguments})
            self._socket.sendall(request.encode() + b"\n")
            # If the node has closed the connection, the empty line is invalid JSON.
            document = json.loads(self._responses.readline())
        except BaseException:
            self.close()
            raise
        if "error" in document:
            raise CallFailed(document["status"], document["error"])
        return document["data"]

    def close(self) -> None:
        if self._socket is not None:
            self._responses.close()
            self._socket.close()
            self._socket = None


@define(eq=False)
class Machine:
    """A home and where its commands run; *prefix* puts them into a network namespace."""

    name: str
    path: Path
    prefix: Sequence[str] = ()
    env: dict[str, str] = field(factory=dict)
    _call: Caller = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._call = Caller(Home(self.path))

    def __repr__(self) -> str:
        return self.name

    # -- the command ----------------------------------------------------------------------------

    def attempt(self, *arguments: str, **variables: str) -> Outcome:
        """Run `mesh --json ARGUMENTS`, which may fail, with extra environment *variables*."""
        done = self._run("--json", *arguments, **variables)
        try:
            document = json.loads(done.stdout)
        except ValueError:
            document = None
        return Outcome(done.returncode, document, done.stdout, done.stderr)

    def mesh(self, *arguments: str, **variables: str) -> Any:
        """Run a command that must succeed, and return its JSON data."""
        return self.attempt(*arguments, **variables).data

    def text(self, *arguments: str) -> str:
        """Run a command that must succeed, and return its text output."""
        done = self._run(*arguments)
        assert done.returncode == 0, done
        return done.stdout

    def _run(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        env = self._environment(variables)
        if not self.prefix:
            return run_mesh(arguments, env=env, timeout_s=COMMAND_S_MAX, cwd=REPOSITORY)
        return subprocess.run(
            [*self.prefix, sys.executable, "-m", "cli", *arguments],
            cwd=REPOSITORY,
            env=env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_S_MAX,
            check=False,
        )

    def environment(self) -> dict[str, str]:
        return self._environment({})

    def _environment(self, variables: Mapping[str, str]) -> dict[str, str]:
        inherited = {key: os.environ[key] for key in ("PATH", "LANG") if key in os.environ}
        return {
            **inherited,
            "HOME": str(self.path.parent),
            "MESH_HOME": str(self.path),
            "PYTHONPATH": str(REPOSITORY),
            "MESH_DEBUG": "1",
            **self.env,
            **variables,
        }

    # -- the running node -----------------------------------------------------------------------

    def call(self, name: str, **arguments: Any) -> Any:
        """Call one operation on the running node."""
        return self._call(name, **arguments)

    def caller(self) -> Caller:
        """Return a separate connection, for another thread."""
        return Caller(Home(self.path))

    def status(self) -> dict[str, Any]:
        found: dict[str, Any] = self.call("status")
        return found

    def down(self) -> None:
        self._call.close()
        self.mesh("down")

    @property
    def process(self) -> int | None:
        """The pid of the node that holds the home, or None."""
        home = Home(self.path)
        if not home.lock_path.exists():
            return None
        try:
            pid = int(home.lock_path.read_text())
        except ValueError:
            return None
        return pid if _is_node_of(pid, self.path) else None

    def kill(self) -> None:
        """Kill the node's process."""
        self._call.close()
        pid = self.process
        if pid is not None:
            kill(pid)


def _is_node_of(pid: int, path: Path) -> bool:
    """Whether the process is our node, which has the home among its arguments."""
    info = inspect_process(pid)
    arguments = "" if info is None else " ".join(info.command)
    return "cli.daemon.main" in arguments and str(path) in arguments


# -- waiting ------------------------------------------------------------------------------------


def seconds_until(condition: Callable[[], object], what: str, **options: Any) -> float:
    """Wait for *condition*, and return the seconds taken."""
    began_s = time.monotonic()
    wait_until(condition, what, pause_s=0.05, **options)
    return time.monotonic() - began_s


def are_equal(machines: Sequence[Machine]) -> bool:
    """Whether all machines have the same state hash."""
    return len({machine.status()["state_hash"] for machine in machines}) == 1


def describe(machines: Sequence[Machine]) -> str:
    """Summarize each machine's status for a failure message."""
    rows = []
    for machine in machines:
        status = machine.status()
        peers = [
            (peer["name"], peer["state"], peer["in_sync"], peer.get("last_error"))
            for peer in status["peers"]
        ]
        keys = ("worknodes", "entries", "deferred", "parked", "refused", "goodbyes", "dials")
        rows.append({"at": machine.name, "peers": peers, **{key: status.get(key) for key in keys}})
    return "\n".join(["", *map(str, rows)])


def wait_equal(machines: Sequence[Machine], *, within_s: float) -> float:
    """Wait until all machines have the same state, and return the seconds taken."""
    return seconds_until(
        lambda: are_equal(machines),
        f"{machines} equal",
        within_s=within_s,
        details=lambda: describe(machines),
    )
