"""
Early launch of the node's process, so that it imports its code while the command does.

This saves a seventh of the time of `mesh up`. The process does nothing until `cli.daemon.spawn`
sends it the options and the home's lock, and it exits if the command ends first.
"""

from __future__ import annotations

import atexit
import os
import socket
import subprocess
import sys
from collections.abc import Sequence
from typing import Final, NamedTuple

from worknode_mesh import FOLDER

#: Runs the node with this command's packages. PYTHONPATH would leak into the node's children.
_RUN: Final = (
    f"import sys; sys.path.insert(0, {FOLDER!r}); "
    "from cli.daemon.main import main; sys.exit(main())"
)
#: A supervised command may start the node, which must not end with that command's process tree.
_TREE_MARKERS: Final = ("MESH_PROCESS", "MESH_WORKER")


class Launched(NamedTuple):
    """The node's newly started process, and the parent's end of the socket pair to it."""

    process: subprocess.Popen[bytes]
    channel: socket.socket


_PRELAUNCHED: Final[list[Launched]] = []


def launch(home: str) -> Launched:
    """
    Return the node process that `prelaunch` started early, or else start one now.

    *home* is passed to it only so that `ps` shows it.
    """
    if _PRELAUNCHED:
        return _PRELAUNCHED.pop()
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
    return Launched(process, ours)


def prelaunch(argv: Sequence[str]) -> None:
    """
    Start the node's process early if *argv* looks like a background `mesh up` or `mesh join`.

    Its imports then overlap with this command's. A wrong guess only costs time.
    """
    home = os.environ.get("MESH_HOME", "")
    command = ""
    remaining = iter(argv)
    for word in remaining:
        name, sign, value = word.partition("=")
        if name in {"--foreground", "--help", "-h"}:
            return
        if name == "--home":
            home = value if sign else next(remaining, "")
        elif not word.startswith("-"):
            command = command or word
    # If a standard stream were closed, the socket would take its descriptor.
    if command in {"up", "join"} and sys.stdin and sys.stdout and sys.stderr:
        _PRELAUNCHED.append(launch(home and os.path.realpath(home)))
        atexit.register(_kill_unused)


def _kill_unused() -> None:
    for process, channel in _PRELAUNCHED:
        with process, channel:
            process.kill()
