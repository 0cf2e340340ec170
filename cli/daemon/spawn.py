"""Starting the node's process, and learning in one line whether it runs."""

from __future__ import annotations

import json
import os
import select
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from cli.client import socket as client
from cli.client.dispatch import BUSY_S_MAX
from cli.client.socket import Answered
from cli.daemon.main import Options
from cli.daemon.prefork import launch
from mesh.core.errors import LocalError, Unknown
from mesh.storage.errors import HomeInUse
from mesh.storage.home import Home, HomeLock

#: Of silence: a start that says how far it has come may take as long as it needs.
START_S_MAX: Final = 60.0
STOP_S_MAX: Final = 15.0
#: For one that has said that it stops: it writes down what it knows, on whatever disk.
CLOSING_S_MAX: Final = 300.0
_POLL_S: Final = 0.02


def take(home: Home) -> HomeLock:
    """
    The lock of a *home* on which a node is to run, after a command that has it for a moment.

    Raises:
        HomeInUse: A node runs there, or whoever has it does not give it back.
    """
    until_s = time.monotonic() + BUSY_S_MAX
    while True:
        try:
            return home.lock()
        except HomeInUse:
            if time.monotonic() >= until_s or client.is_served(home.find_socket()):
                raise
        time.sleep(_POLL_S)


def start(options: Options, progress: Callable[[str], None] = lambda _: None) -> dict[str, Any]:
    """
    Start a node in the background and wait until it can be spoken to.

    Args:
        options: How it is to run.
        progress: Told how far a long start has come.

    Returns:
        Its `node_id`, `listen` and `pid`.

    Raises:
        HomeInUse: As `take` says.
        MeshError: Why it did not start.
        Unknown: It has not said anything in time.
    """
    # The node is given the lock, so that nobody comes between, and `mesh down` sees that it starts.
    with take(Home(Path(options.home))) as lock:
        process, node = launch(options.home)
        # If it has ended already, that is said below.
        with suppress(ConnectionError):
            socket.send_fds(node, [b"\n"], [lock.fileno()])
            node.sendall(options.encode().encode() + b"\n")
    with node:
        while (line := _read_line(node.fileno())) and line.startswith(b'{"progress"'):
            progress(json.loads(line)["progress"])
    log = Home(Path(options.home)).log_path
    if not line:
        if line is None:
            raise Unknown(
                f"the node (process {process.pid}) has not said within {START_S_MAX:g} s that it "
                "is ready",
                hint=f"it goes on starting; see `mesh status` and {log}",
            )
        # It has closed its end, by ending.
        raise LocalError(f"the node ended at its start ({_ended(process)})", hint=f"see {log}")
    told = json.loads(line)
    if "error" in told:
        _ended(process)
        error = Answered(told["error"], 500)
        error.exit_code = told["exit_code"]
        raise error
    data: dict[str, Any] = told["data"]
    return data


def _ended(process: subprocess.Popen[bytes]) -> str:
    """How a process that is ending has ended; the system may take a moment to say so."""
    try:
        return f"exit {process.wait(STOP_S_MAX)}"
    except subprocess.TimeoutExpired:
        return f"process {process.pid} is still ending"


def _read_line(descriptor: int) -> bytes | None:
    """The last line that is there, else the next; None if none comes in time, empty at the end."""
    data, until_s = b"", time.monotonic() + START_S_MAX
    while not data.endswith(b"\n"):
        ready, _, _ = select.select([descriptor], [], [], max(0.0, until_s - time.monotonic()))
        if not ready:
            return None
        try:
            chunk = os.read(descriptor, 65_536)
        except ConnectionResetError:
            chunk = b""
        if not chunk:
            return b""
        data += chunk
    return data.splitlines()[-1]


def wait_until_stopped(
    home: Home, most_s: float = STOP_S_MAX, waits: Callable[[float], object] = lambda _: None
) -> bool:
    """
    Wait until nobody holds the home's lock; False if somebody still does after *most_s*.

    *waits* is called meanwhile with the seconds since, and ends it by what is true.
    """
    began_s = time.monotonic()
    while True:
        try:
            home.lock().release()
        except HomeInUse:
            if (since_s := time.monotonic() - began_s) >= most_s or waits(since_s):
                return False
            time.sleep(_POLL_S)
        else:
            return True
