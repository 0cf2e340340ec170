"""
`mesh` commands without the cost of starting Python and importing the product.

Each command is still a process of its own, with its own environment, directory and pipes, but it is
forked from `tests.cli.fork_server`. So is the node that `mesh up` or `mesh join` starts.
Each version has its own server, and a command joins the network namespace of the calling thread.
"""

from __future__ import annotations

import atexit
import io
import json
import os
import re
import selectors
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
#: `MESH_TEST_FORK=0` starts a new interpreter for every command.
IS_ENABLED = sys.platform == "linux" and os.environ.get("MESH_TEST_FORK") != "0"
#: Variables that are read at start-up or import, or from /proc, where a fork cannot change them.
READ_AT_START = re.compile(r"PYTHON|LANG$|LC_|LD_|TZ$|MESH_(TEST_|CRASH|PROCESS$|WORKER$)")
#: Where `tests.released.release` exports each release.
RELEASES = Path(sys.prefix, "releases")
#: The room for a forked process's command line, which overwrites the server's.
COMMAND_BYTES_MAX = 2_000

_SERVER_ENV = {k: v for k, v in os.environ.items() if not k.startswith("MESH_")}
_LOCK = threading.Lock()
#: The CPU seconds of each forked command, which `os.times` does not include.
CPU_S: list[float] = []


def source_environment(source: Path) -> dict[str, str]:
    """Variables that make Python import the product from *source*."""
    if source == ROOT:
        return {"PYTHONPATH": str(ROOT)}
    # Otherwise the working directory, usually the checkout, would come first.
    return {"PYTHONPATH": str(source), "PYTHONSAFEPATH": "1", "PYTHONDONTWRITEBYTECODE": ""}


def run_mesh(
    arguments: Sequence[str],
    *,
    env: Mapping[str, str],
    timeout_s: float,
    stdin: str = "",
    cwd: Path | None = None,
    is_forked: bool = True,
) -> subprocess.CompletedProcess[str]:
    """Run `python -m cli ARGUMENTS` like `subprocess.run`; by a fork, if *env* allows it."""
    command = [sys.executable, "-m", "cli", *map(os.fspath, arguments)]
    source = Path(env.get("PYTHONPATH", ROOT))
    source = source if source.parent == RELEASES else ROOT
    started = _SERVER_ENV | source_environment(source)
    differs = any(READ_AT_START.match(k) and v != started.get(k) for k, v in env.items())
    if differs or not (is_forked and IS_ENABLED):
        options = {"env": env, "cwd": cwd, "timeout": timeout_s}
        return subprocess.run(
            command, input=stdin, capture_output=True, text=True, check=False, **options
        )
    request = {
        "arguments": command[3:],
        "env": {name: os.fspath(value) for name, value in env.items()},
        "cwd": str(Path(cwd or ".").absolute()),
        "umask": int(re.findall(r"Umask:\s*(\d+)", Path("/proc/self/status").read_text())[0], 8),
        "parent": os.getpid(),
    }
    with ExitStack() as stack:
        connection, *pipes = _connect(stack, source)
        connection.sendall(json.dumps(request).encode() + b"\n")
        replies = stack.enter_context(connection.makefile("rb", buffering=0))
        pid = int(replies.readline())
        try:
            out, err, result = _communicate(stdin.encode(), *pipes, replies, timeout_s=timeout_s)
        except BaseException as error:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
            if isinstance(error, TimeoutError):
                raise subprocess.TimeoutExpired(command, timeout_s) from error
            raise
    code, cpu_s = result.split()
    CPU_S.append(float(cpu_s))
    return subprocess.CompletedProcess(command, int(code), out, err)


@cache
def _server(source: Path) -> socket.socket:
    """Start this process's server for *source*, which exits when the returned socket is closed."""
    ours, theirs = socket.socketpair()
    with theirs:
        arguments = [str(theirs.fileno()), " " * COMMAND_BYTES_MAX]
        process = subprocess.Popen(
            [sys.executable, "-P", Path(__file__).with_name("fork_server.py"), *arguments],
            env=_SERVER_ENV | source_environment(source),
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            pass_fds=[theirs.fileno()],
        )
    atexit.register(lambda: (ours.close(), process.kill(), process.wait()))
    return ours


def _connect(
    stack: ExitStack, source: Path
) -> tuple[socket.socket, io.FileIO, io.FileIO, io.FileIO]:
    """Request a process; return the connection to it, and our ends of its standard streams."""
    ours, theirs = socket.socketpair()
    stack.enter_context(ours)
    with theirs, ExitStack() as sent:
        near, far = [], []
        for mode in "wrr":
            ends = dict(zip("rw", os.pipe(), strict=True))
            near.append(stack.enter_context(io.FileIO(ends.pop(mode), mode)))
            far += ends.values()
            sent.callback(os.close, far[-1])
        network = sent.enter_context(Path("/proc/thread-self/ns/net").open())
        with _LOCK:
            socket.send_fds(_server(source), [b"\n"], [theirs.fileno(), network.fileno(), *far])
    return ours, *near


def _communicate(
    data: bytes, stdin: io.FileIO, *sources: io.RawIOBase, timeout_s: float
) -> list[str]:
    """Write *data* and close *stdin*, while reading each of the *sources* to its end."""
    deadline_s = time.monotonic() + timeout_s
    received = {source: bytearray() for source in sources}
    os.set_blocking(stdin.fileno(), False)
    with selectors.PollSelector() as selector:
        selector.register(stdin, selectors.EVENT_WRITE)
        for source in sources:
            selector.register(source, selectors.EVENT_READ)
        while selector.get_map():
            if (left_s := deadline_s - time.monotonic()) <= 0:
                raise TimeoutError(*map(bytes, received.values()))
            for key, _ in selector.select(left_s):
                if key.fileobj is stdin:
                    try:
                        rest = data = data[stdin.write(data) :]
                    except BrokenPipeError:
                        rest = b""
                else:
                    received[key.fileobj] += (rest := key.fileobj.read(1 << 16))
                if not rest:
                    selector.unregister(key.fileobj)
                    key.fileobj.close()
    return [io.TextIOWrapper(io.BytesIO(text), "locale").read() for text in received.values()]
