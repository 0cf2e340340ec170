"""Starting the node's process, and waiting for it to be ready or to stop."""

from __future__ import annotations

import json
import os
import select
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from cli.client.dispatch import BUSY_S_MAX
from cli.daemon.main import Options
from mesh.api.socket import client
from mesh.api.socket.client import NodeError
from mesh.core.errors import LocalError, Unknown
from mesh.storage.errors import HomeInUse
from mesh.storage.home import Home, HomeLock
from worknode_mesh import PRELUDE

#: The longest silence during a start. A start that reports progress has no limit.
START_S_MAX: Final = 60.0
STOP_S_MAX: Final = 15.0
#: The wait for a stopping node, which may be saving its state to a slow disk.
CLOSING_S_MAX: Final = 300.0
_POLL_S: Final = 0.02
_RUN: Final = f"{PRELUDE}; from cli.daemon.main import main; sys.exit(main())"
#: A supervised command may start the node, which must not end with that command's process tree.
_TREE_MARKERS: Final = ("MESH_PROCESS", "MESH_WORKER")


def lock_home(home: Home) -> HomeLock:
    """
    Lock *home* for a node, waiting for any command that holds it briefly.

    Raises:
        HomeInUse: A node is running there, or the lock was not released in time.
    """
    deadline_s = time.monotonic() + BUSY_S_MAX
    while True:
        try:
            return home.lock()
        except HomeInUse as error:
            if client.is_served(home.find_socket()):
                raise HomeInUse(
                    f"the node is already running: {error.message}",
                    hint="to change its options, run `mesh down` first; for a second node, use "
                    "another --home",
                ) from None
            if time.monotonic() >= deadline_s:
                raise
        time.sleep(_POLL_S)


def launch(home: str) -> tuple[subprocess.Popen[bytes], socket.socket]:
    """
    Start the node's process, and return it with the socket on which it waits for its options.

    *home* is passed to it only so that `ps` shows it.
    """
    ours, theirs = socket.socketpair()
    with theirs:
        # A new session, so that the process survives the terminal.
        process = subprocess.Popen(  # noqa: S603 - our own interpreter, a fixed list
            [sys.executable, "-P", "-c", _RUN, str(theirs.fileno()), home],
            env={name: value for name, value in os.environ.items() if name not in _TREE_MARKERS},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
            pass_fds=(theirs.fileno(),),
        )
    return process, ours


def start(options: Options, progress: Callable[[str], None] = lambda _: None) -> dict[str, Any]:
    """
    Start a node in the background and wait until it accepts calls.

    Args:
        options: The node's options.
        progress: Receives progress reports during a long start.

    Returns:
        Its `node_id`, `listen` and `pid`.

    Raises:
        HomeInUse: See `lock_home`.
        MeshError: The node failed to start.
        Unknown: The node did not report in time.
    """
    # Hand the lock to the node, so that no command gets in between and `mesh down` sees it
    # starting.
    with lock_home(Home(Path(options.home))) as lock:
        process, node = launch(options.home)
        # If it has already exited, that is reported below.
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
                f"the node (process {process.pid}) was not ready within {START_S_MAX:g} s",
                hint=f"it is still starting; see `mesh status` and {log}",
            )
        # It closed the socket by exiting.
        raise LocalError(
            f"the node exited during its start ({_describe_exit(process)})", hint=f"see {log}"
        )
    reply = json.loads(line)
    if "error" in reply:
        _describe_exit(process)
        error = NodeError(reply["error"], 500)
        error.exit_code = reply["exit_code"]
        raise error
    data: dict[str, Any] = reply["data"]
    return data


def _describe_exit(process: subprocess.Popen[bytes]) -> str:
    """Describe how an exiting process ended, waiting briefly for its status."""
    try:
        return f"exit {process.wait(STOP_S_MAX)}"
    except subprocess.TimeoutExpired:
        return f"process {process.pid} is still ending"


def _read_line(descriptor: int) -> bytes | None:
    """
    Wait for a line on *descriptor* and return the last one available.

    Returns None on a timeout, and empty bytes at end of file.
    """
    data = b""
    deadline_s = time.monotonic() + START_S_MAX
    while not data.endswith(b"\n"):
        ready, _, _ = select.select([descriptor], [], [], max(0.0, deadline_s - time.monotonic()))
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
    home: Home, timeout_s: float = STOP_S_MAX, on_poll: Callable[[float], object] = lambda _: None
) -> bool:
    """
    Wait until the node has released its home's lock; False after *timeout_s*.

    *on_poll* is called at each poll with the elapsed seconds. A true result ends the wait with
    False.
    """
    began_s = time.monotonic()
    while True:
        try:
            home.lock().release()
        except HomeInUse:
            if (elapsed_s := time.monotonic() - began_s) >= timeout_s or on_poll(elapsed_s):
                return False
            time.sleep(_POLL_S)
        else:
            return True
