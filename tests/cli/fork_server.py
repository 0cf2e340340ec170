"""
The process behind `tests.cli.forked`: it imports the product once, and forks for each command.

A request is five descriptors on the control socket: a connection, a network namespace, and the
command's standard streams. On the connection, the test sends the arguments and the environment, and
receives the command's pid, then its exit code and CPU time.

It also serves the releases, so it imports nothing from `tests`.
"""

from __future__ import annotations

import atexit
import ctypes
import gc
import json
import os
import pkgutil
import runpy
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Any, NoReturn

try:
    from cli.daemon import prefork

    PRELAUNCH = "prelaunch"
except ImportError:
    # Release 0.1.0.
    from cli import launching as prefork

    PRELAUNCH = "launch_ahead"

#: Modules that run a program when imported, or that few commands need and are slow to import.
NOT_PRELOADED = ("__main__", "cli.commands.sim", "cli.demo", "mesh.api.http", "dask")
_CLONE_NEWNET = 0x40000000


def main() -> None:
    control = socket.socket(fileno=int(sys.argv[1]))
    gc.disable()
    _preload("cli")
    _preload("mesh")
    # Otherwise each child's first collection would copy every page.
    gc.freeze()
    gc.enable()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while descriptors := socket.recv_fds(control, 1, 5)[1]:
        if os.fork() == 0:
            control.close()
            _exit_after(_supervise, *descriptors)
        for descriptor in descriptors:
            os.close(descriptor)
    os._exit(0)


def _preload(name: str) -> None:
    # A command that needs a broken module reports it.
    with suppress(Exception):
        for found in pkgutil.iter_modules(getattr(import_module(name), "__path__", ()), f"{name}."):
            if not any(part in found.name for part in NOT_PRELOADED):
                _preload(found.name)


def _supervise(connection: int, network: int, *streams: int) -> None:
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    is_elsewhere = os.fstat(network).st_ino != Path("/proc/self/ns/net").stat().st_ino
    if is_elsewhere and ctypes.CDLL(None).setns(network, _CLONE_NEWNET):
        raise OSError("cannot join the test's network namespace")
    with open(connection, "rb", closefd=False) as lines:
        request = json.loads(lines.readline())
    if (pid := os.fork()) == 0:
        _exit_after(_run_command, request, streams)
    for descriptor in streams:
        os.close(descriptor)
    with suppress(ConnectionError):
        os.write(connection, b"%d\n" % pid)
        _, status, usage = os.wait4(pid, 0)
        result = (os.waitstatus_to_exitcode(status), usage.ru_utime + usage.ru_stime)
        os.write(connection, b"%d %f\n" % result)


def _run_command(request: Mapping[str, Any], streams: Sequence[int]) -> None:
    arguments = request["arguments"]
    _become([sys.executable, "-m", "cli", *arguments], request["env"], streams)
    os.chdir(request["cwd"])
    os.umask(request["umask"])
    sys.argv[1:] = arguments
    # A command's session is named after its parent, which must be the test.
    own, getppid = os.getpid(), os.getppid
    os.getppid = lambda: request["parent"] if os.getpid() == own else getppid()
    prelaunch = getattr(prefork, PRELAUNCH)

    def prelaunch_by_fork(argv: Sequence[str]) -> None:
        # Only this early is the process still as clean as a new one.
        subprocess.Popen = _ForkedNode
        try:
            prelaunch(argv)
        finally:
            subprocess.Popen = _ForkedNode.__base__

    setattr(prefork, PRELAUNCH, prelaunch_by_fork)
    runpy.run_module("cli", run_name="__main__", alter_sys=True)


class _ForkedNode(subprocess.Popen):
    """The node's process, `python -P -c PROGRAM ...`, forked instead of executed."""

    def __init__(self, command: Sequence[str], **options: Any) -> None:
        self._options = options
        super().__init__(command)

    def _execute_child(self, *_: Any) -> None:
        self.pid = os.fork()
        if self.pid == 0:
            _exit_after(self._run)
        self._child_created = True

    def _run(self) -> None:
        subprocess.Popen = _ForkedNode.__base__
        os.setsid()
        signal.signal(signal.SIGINT, signal.default_int_handler)
        null = os.open(os.devnull, os.O_RDWR)
        _become(self.args, self._options["env"], [null] * 3, self._options["pass_fds"])
        option, program, *arguments = self.args[2:]
        sys.argv[:] = [option, *arguments]
        exec(program, {"__name__": "__main__"})


def _become(
    command: Sequence[str], env: Mapping[str, str], streams: Sequence[int], keep: Sequence[int] = ()
) -> None:
    """Take on the command line, environment and descriptors that `exec` would have given."""
    start, end = map(int, Path("/proc/self/stat").read_text().rpartition(")")[2].split()[45:47])
    title = b"\0".join(map(os.fsencode, command))[: end - start - 1]
    ctypes.memmove(start, title.ljust(end - start, b"\0"), end - start)
    os.environ.clear()
    os.environ.update(env)
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        os.dup2(streams[number], number)
        old = getattr(sys, name)
        mode, buffering = "w" if number else "r", 1 if number == 2 else -1
        new = open(number, mode, buffering, old.encoding, old.errors, "\n", closefd=False)  # noqa: SIM115
        new.buffer.raw.name = old.name
        setattr(sys, name, new)
        setattr(sys, f"__{name}__", new)
    for descriptor in {int(entry.name) for entry in os.scandir("/proc/self/fd")} - {0, 1, 2, *keep}:
        with suppress(OSError):
            os.close(descriptor)


def _exit_after(function: Callable[..., None], *arguments: Any) -> NoReturn:
    """Call the function, then exit as the interpreter would, without freeing its modules."""
    code = 1
    try:
        try:
            function(*arguments)
            code = 0
        except SystemExit as stop:
            code = stop.code or 0
        except BaseException:  # noqa: BLE001 - printed, as by the interpreter
            sys.excepthook(*sys.exc_info())
        threading._shutdown()
        atexit._run_exitfuncs()
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(code if isinstance(code, int) else 1)


if __name__ == "__main__":
    main()
